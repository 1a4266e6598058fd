//! A cluster with the default limits, whose disks have a limited throughput, and its callers.

use std::collections::VecDeque;
use std::time::Duration;

use biglock::node::DiskCondition;
use biglock::raft::{LongMessages, Members, Settings};
use biglock::{NodeId, ProposeError};
use bytes::Bytes;

use super::load::{Callers, Load, MIB, Stream};
use crate::lab::cluster::Cluster;
use crate::lab::load::lead;
use crate::{Disk, DiskFaults, Outcome, Sim, Ticket};

/// The node that leads at first.
pub(super) const FIRST: NodeId = NodeId(1);

/// The interval at which the callers collect their results and propose again.
const TICK: Duration = Stream::INTERVAL;

/// The most that a leader's log may take in memory: 32 MiB of unwritten commits, one more command
/// of 16 MiB, 64 MiB of unapplied entries, and 17 MiB of written entries not yet evicted.
const MAX_LOG_BYTES: usize = (32 + 16 + 64 + 17) * MIB;

pub(super) type Verdict = Result<(), String>;

pub(super) fn demand(holds: bool, otherwise: impl Into<String>) -> Verdict {
    holds.then_some(()).ok_or_else(|| otherwise.into())
}

/// The proposals from one source of commands.
#[derive(Default)]
struct Proposals {
    accepted: usize,
    /// The unanswered proposals, oldest first, with their sizes.
    pending: VecDeque<(Ticket, usize)>,
}

impl Proposals {
    /// Proposes a slice of `content`, whose length is the next of these `sizes`.
    fn propose(
        &mut self,
        sim: &mut Sim,
        leader: NodeId,
        content: &Bytes,
        sizes: &[usize],
    ) -> Result<(), Option<ProposeError>> {
        let size = sizes[self.accepted % sizes.len()];
        let ticket = sim.propose(leader, content.slice(..size))?;
        self.pending.push_back((ticket, size));
        self.accepted += 1;
        Ok(())
    }

    /// Collects the results, and returns the size of the commands that were applied.
    fn collect(&mut self, sim: &mut Sim) -> Result<usize, String> {
        let mut bytes = 0;
        for (ticket, size) in std::mem::take(&mut self.pending) {
            match sim.take_outcome(ticket) {
                None => self.pending.push_back((ticket, size)),
                Some(Outcome::Decided(Ok(_))) => bytes += size,
                // A change of the leader can overwrite commands that no majority had stored.
                Some(Outcome::Decided(Err(biglock::node::Undecided::Lost))) => {}
                Some(other) => return Err(format!("a proposal ends as {other:?}")),
            }
        }
        Ok(bytes)
    }
}

pub(super) struct Run {
    pub(super) sim: Sim,
    /// The maximum election timeout.
    pub(super) timeout: Duration,
    pub(super) load: Load,
    /// All commands are slices of this buffer.
    content: Bytes,
    callers: Proposals,
    stream: Proposals,
    /// The total size of the commands that were answered.
    pub(super) answered_bytes: usize,
    /// Whether any node has reported its disk as slow or hung.
    pub(super) has_warned: bool,
}

impl Run {
    /// Starts a cluster in which node `n` writes `mib_per_second[n - 1]`.
    pub(super) fn new(seed: u64, mib_per_second: &[u64], timeout: Duration) -> Run {
        let mut sim = Sim::of_machines(seed, 0, DiskFaults::default(), |_| {});
        // The swarm tests compare delayed commits with the specification, using smaller limits.
        sim.context.checks.skips_specification = true;
        let ids = (1..=mib_per_second.len() as u64).map(NodeId);
        for (id, rate) in ids.clone().zip(mib_per_second) {
            let settings = Settings {
                election_timeout_min: timeout / 2,
                election_timeout_max: timeout,
                heartbeat: timeout / 10,
                ..Settings::new(id, Members::voting(ids.clone()))
            };
            sim.add_machine(settings, DiskFaults::default());
            let machine = sim.machines.get_mut(&id).expect("it was added");
            machine.disk = Disk::default().with_files();
            machine.disk.limit_throughput(rate * MIB as u64);
            machine.features.ordered_succession = true;
            machine.features.log_memory = Some(32 * MIB);
            machine.features.long_messages = Some(LongMessages::new(64 << 10, 16 * MIB));
        }
        sim.start_all();
        sim.run_for(timeout * 3);
        let mut cluster = Cluster::of(sim);
        lead(&mut cluster, FIRST);
        Run {
            sim: cluster.sim,
            timeout,
            load: Load::default(),
            content: vec![0xff; 16 * MIB].into(),
            callers: Proposals::default(),
            stream: Proposals::default(),
            answered_bytes: 0,
            has_warned: false,
        }
    }

    pub(super) fn condition(&self, id: NodeId) -> DiskCondition {
        let node = self.sim.machines[&id].node.as_ref();
        let status = node.map(|node| node.shared.disk_status(self.sim.clock(id)));
        status.unwrap_or_default().condition
    }

    /// Runs the load for this long.
    pub(super) fn pass(&mut self, time: Duration) -> Verdict {
        self.run_until(time, |_| false).map(drop)
    }

    /// Runs the load until `is_done` holds. Fails with the message `otherwise` after `limit`.
    pub(super) fn expect(
        &mut self,
        limit: Duration,
        otherwise: &str,
        is_done: impl Fn(&Run) -> bool,
    ) -> Verdict {
        demand(self.run_until(limit, is_done)?, otherwise)
    }

    /// Runs the load until `is_done` holds or `limit` has passed, and returns whether it holds.
    /// Fails if a proposal does, or if a leader's log grows too large.
    pub(super) fn run_until(
        &mut self,
        limit: Duration,
        is_done: impl Fn(&Run) -> bool,
    ) -> Result<bool, String> {
        let end = self.sim.now() + limit;
        while !is_done(self) && self.sim.now() < end {
            self.propose()?;
            self.sim.run_for(TICK);
            self.answered_bytes += self.callers.collect(&mut self.sim)?;
            self.answered_bytes += self.stream.collect(&mut self.sim)?;
            let is_reported = |id| self.condition(id) != DiskCondition::Healthy;
            self.has_warned |= self.sim.ids().any(is_reported);
            let leader = self.sim.leader().and_then(|id| self.sim.raft(id));
            let bytes = leader.map_or(0, |raft| raft.log().bytes());
            demand(bytes <= MAX_LOG_BYTES, "the leader's log has no bound")?;
        }
        Ok(is_done(self))
    }

    fn propose(&mut self) -> Verdict {
        let Some(leader) = self.sim.leader() else {
            return Ok(());
        };
        if let Some(stream) = self.load.stream {
            let _ = (self.stream).propose(&mut self.sim, leader, &self.content, stream.sizes());
        }
        (self.load.callers).map_or(Ok(()), |callers| self.propose_for(callers, leader))
    }

    fn propose_for(&mut self, callers: Callers, leader: NodeId) -> Verdict {
        while self.callers.pending.len() < callers.count().unwrap_or(usize::MAX) {
            match (self.callers).propose(&mut self.sim, leader, &self.content, callers.sizes()) {
                Ok(()) => {}
                Err(Some(ProposeError::Busy)) if callers.count().is_some() => {
                    // A new leader may not have applied its predecessor's commands yet.
                    let is_new = self
                        .sim
                        .raft(leader)
                        .is_some_and(|r| r.lacks_first_commit());
                    return demand(is_new, "answered commands make the leader busy");
                }
                Err(_) => break,
            }
        }
        Ok(())
    }

    /// Stops the load, and waits until every proposal is answered and the leader's disk is idle.
    pub(super) fn finish(&mut self) -> Verdict {
        self.load = Load::default();
        let is_idle = |run: &Run| !run.sim.leader().is_none_or(|id| run.sim.is_writing(id));
        let limit = Duration::from_secs(60);
        self.expect(limit, "a delay does not end", |run| {
            run.callers.pending.is_empty() && run.stream.pending.is_empty() && is_idle(run)
        })
    }
}
