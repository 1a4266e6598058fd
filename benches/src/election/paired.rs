//! Alternates between timing a real election and timing only the messages that an election needs,
//! which gives a lower bound.
//!
//! A temporary slowdown of the machine then affects both measurements, so they stay comparable.

use std::path::{Path, PathBuf};

use crate::election::baseline::MessageBaseline;
use crate::election::cluster::{Cluster, Setup};
use crate::election::protocol_only::ProtocolOnly;
use crate::election::{Election, MAX_REJECTED, Rejected};
use crate::support::disk::Disk;
use crate::support::nodes::{Store, Wire};
use crate::support::results::{Elections, add};

/// Runs the elections of one cluster configuration, and collects their results. The nodes start
/// lazily on the first election, so a benchmark that is filtered out costs nothing.
pub struct PairedElections {
    kind: Kind,
    running: Option<Running>,
    record: Elections,
}

enum Kind {
    ProtocolOnly(usize, bool),
    Cluster(Setup, PathBuf),
}

enum Running {
    ProtocolOnly(ProtocolOnly),
    Cluster(Box<Cluster>, MessageBaseline, Option<Box<Disk>>),
}

impl PairedElections {
    /// Prepares elections of the Raft state machines alone, without transport or storage.
    pub fn protocol_only(nodes: usize, pre_vote: bool) -> PairedElections {
        PairedElections {
            kind: Kind::ProtocolOnly(nodes, pre_vote),
            running: None,
            record: Elections {
                wire: "pure".into(),
                nodes,
                pre_vote,
                ..Elections::default()
            },
        }
    }

    /// Prepares elections of real nodes, which keep their files under `scratch`.
    pub fn cluster(
        nodes: usize,
        pre_vote: bool,
        wire: Wire,
        store: Store,
        scratch: &Path,
    ) -> PairedElections {
        let setup = Setup {
            nodes,
            pre_vote,
            wire,
            store,
        };
        PairedElections {
            kind: Kind::Cluster(setup, scratch.into()),
            running: None,
            record: Elections {
                wire: wire.to_string(),
                store: Some(store.to_string()),
                nodes,
                pre_vote,
                ..Elections::default()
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
        let record = &mut self.record;
        let election = match self.running.get_or_insert_with(|| self.kind.start()) {
            Running::ProtocolOnly(cluster) => cluster.elect()?,
            Running::Cluster(cluster, floor, disk) => {
                let election = cluster.elect()?;
                let floor = floor.elect()?;
                add(&mut record.leader.floor, floor.leader);
                add(&mut record.majority.floor, floor.majority);
                if let Some(disk) = disk {
                    // Time a write to a plain file, and then a write through the node's type of
                    // storage. Each is preceded by an unrecorded write that warms up the caches.
                    disk.raw().expect("a disk without errors");
                    add(
                        &mut record.raw_write,
                        disk.raw().expect("a disk without errors"),
                    );
                    disk.store();
                    add(&mut record.store_write, disk.store());
                }
                election
            }
        };
        add(&mut record.leader.measured, election.leader);
        add(&mut record.majority.measured, election.majority);
        Ok(election)
    }

    /// Stops the nodes and returns the results.
    pub fn finish(self) -> Elections {
        self.record
    }
}

impl Kind {
    fn start(&self) -> Running {
        match self {
            Kind::ProtocolOnly(nodes, pre_vote) => {
                Running::ProtocolOnly(ProtocolOnly::new(*nodes, *pre_vote))
            }
            Kind::Cluster(setup, scratch) => {
                let disk = (setup.store == Store::Durable)
                    .then(|| Box::new(Disk::open(scratch).expect("a disk")));
                let cluster = Box::new(Cluster::start(*setup, scratch));
                let floor = MessageBaseline::start(setup.wire, setup.nodes, setup.pre_vote);
                Running::Cluster(cluster, floor, disk)
            }
        }
    }
}
