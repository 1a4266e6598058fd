//! Alternates between timing a real election and timing only the messages that an election needs,
//! which gives a lower bound.
//!
//! A temporary slowdown of the machine then affects both measurements, so they stay comparable.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::election::baseline::MessageBaseline;
use crate::election::cluster::{Cluster, Setup};
use crate::election::{Election, MAX_REJECTED, Rejected};
use crate::support::disk::Disk;
use crate::support::nodes::Store;
use crate::support::results::{Elections, Latencies, add};
use crate::support::stopwatch::{SILENCE, pause};

/// Runs the elections of one cluster configuration, and collects their results. The nodes start
/// lazily on the first election, so a benchmark that is filtered out costs nothing.
pub struct PairedElections {
    scratch: PathBuf,
    running: Option<(Cluster, MessageBaseline, Option<Disk>)>,
    record: Elections,
}

impl PairedElections {
    /// Prepares elections of real nodes, which keep their files under `scratch`.
    pub fn new(setup: Setup, scratch: &Path) -> PairedElections {
        PairedElections {
            scratch: scratch.into(),
            running: None,
            record: Elections {
                setup,
                latencies: Latencies::default(),
                rejected: 0,
            },
        }
    }

    /// Runs one valid election, then measures its lower bound. An invalid election is retried on a
    /// new cluster.
    ///
    /// # Panics
    /// After too many invalid elections.
    pub fn elect(&mut self) -> Election {
        loop {
            match self.try_elect() {
                Ok(election) => return election,
                Err(rejected) => {
                    eprintln!("rejected: {rejected}");
                    self.running = None;
                    self.record.rejected += 1;
                    assert!(self.record.rejected < MAX_REJECTED, "{rejected}");
                }
            }
        }
    }

    fn try_elect(&mut self) -> Result<Election, Rejected> {
        let (setup, scratch) = (self.record.setup, &self.scratch);
        let (cluster, floor, disk) = self.running.get_or_insert_with(|| {
            let disk =
                (setup.store == Store::Durable).then(|| Disk::open(scratch).expect("a disk"));
            let floor = MessageBaseline::start(setup.nodes, setup.pre_vote);
            (Cluster::start(setup, scratch), floor, disk)
        });
        let election = cluster.elect()?;
        let messages = floor.elect()?;
        let mut write = Duration::ZERO;
        if let Some(disk) = disk {
            // The first write only warms up the caches.
            for _ in 0..2 {
                write = disk.write().expect("a disk without errors");
                pause(SILENCE);
            }
        }
        add(&mut self.record.latencies.measured, election.majority);
        self.record.latencies.add_floor(messages, write);
        Ok(election)
    }

    /// Stops the nodes and returns the results.
    pub fn finish(self) -> Elections {
        self.record
    }
}
