//! Tests a leader whose disk is slower than its followers', with the default limits and commands of
//! realistic sizes. The leader delays commits to bound its memory. In every test, its log must stay
//! bounded, no proposal may end as `Unknown`, and the callers must never find it busy.

use std::time::Duration;

use biglock::NodeId;
use biglock::node::{DiskCondition, Undecided};
use biglock::raft::{LongMessages, Members, Settings};
use bytes::Bytes;

use super::cluster::Cluster;
use crate::{Disk, DiskFaults, Outcome, Sim, Ticket};

const MIB: usize = 1 << 20;

/// The node that leads at first, and its successor.
const FIRST: NodeId = NodeId(1);
const NEXT: NodeId = NodeId(2);

/// The throughputs of disks, in MiB per second. A leader steps down below 10 MB per second.
const SLOW: u64 = 12;
const FAST: u64 = 100;

/// The most that a leader's log may take in memory: 32 MiB of unwritten commits, one more command
/// of 16 MiB, 64 MiB of unapplied entries, and 17 MiB of written entries not yet evicted.
const MAX_LOG_BYTES: usize = (32 + 16 + 64 + 17) * MIB;

/// The leader keeps committing, and reads do not wait for its disk. That disk is reported as slow,
/// until a leadership transfer, which does not wait for it either.
pub fn a_slow_leader_keeps_serving_and_is_reported(seed: u64) {
    let mut run = Run::new(seed, [SLOW, FAST, FAST]);
    let is_slow = |run: &Run| run.condition(FIRST) == DiskCondition::Slow;
    assert!(run.run_until(25_000, is_slow), "the disk is not reported");
    let (term, before) = (run.sim.term(FIRST), run.answered_bytes);
    for _ in 0..100 {
        let ticket = run.sim.read(FIRST, "key").expect("it leads");
        assert!(
            run.run_until(50, |run| run.sim.has_ended(ticket)),
            "a read waits for the disk"
        );
        assert!(matches!(
            run.sim.take_outcome(ticket),
            Some(Outcome::Served(Ok(()), _))
        ));
        assert!(
            !run.run_until(100, |run| !is_slow(run)),
            "the report ends too early"
        );
    }
    assert!(
        run.sim.leads(FIRST) && run.sim.term(FIRST) == term,
        "a slow leader steps down"
    );
    assert!(
        run.answered_bytes - before >= 32 * MIB,
        "too little is answered"
    );

    // The target must be able to catch up within an election timeout.
    run.callers = 0;
    run.run_until(1000, |_| false);
    run.sim.transfer(FIRST, NEXT).expect("the target is ready");
    assert!(
        run.run_until(300, |run| run.sim.leads(NEXT)),
        "the transfer waits for the disk"
    );
    assert!(!is_slow(&run), "the report outlasts the leadership");
}

/// Only a disk that keeps holding back commits is reported.
pub fn bursts_and_equally_slow_disks_are_not_reported(seed: u64) {
    for (disks, busy, idle) in [([20, FAST, FAST], 3000, 15_000), ([SLOW; 3], 20_000, 0)] {
        let mut run = Run::new(seed, disks);
        for (callers, time) in [(32, busy), (0, idle)].repeat(2) {
            run.callers = callers;
            let warns = |run: &Run| {
                run.sim
                    .ids()
                    .any(|id| run.condition(id) != DiskCondition::Healthy)
            };
            assert!(!run.run_until(time, warns), "a false alarm with {disks:?}");
        }
        assert!(run.sim.leads(FIRST), "the leader steps down");
    }
}

struct Run {
    sim: Sim,
    /// Each of them proposes `command` as soon as it has the reply to its previous one.
    callers: usize,
    command: Bytes,
    pending: Vec<Ticket>,
    answered_bytes: usize,
}

impl Run {
    /// Starts a cluster in which node `n` writes `mib_per_second[n - 1]`.
    fn new(seed: u64, mib_per_second: [u64; 3]) -> Run {
        let mut sim = Sim::of_machines(seed, 0, DiskFaults::default(), |_| {});
        // The swarm tests compare delayed commits with the specification, using smaller limits.
        sim.context.checks.skips_specification = true;
        let ids = [1, 2, 3].map(NodeId);
        for (id, rate) in ids.into_iter().zip(mib_per_second) {
            sim.add_machine(
                Settings::new(id, Members::voting(ids)),
                DiskFaults::default(),
            );
            let machine = sim.machines.get_mut(&id).expect("it was added");
            machine.disk = Disk::default().with_files();
            machine.disk.limit_throughput(rate * MIB as u64);
            machine.features.ordered_succession = true;
            machine.features.log_memory = Some(32 * MIB);
            machine.features.long_messages = Some(LongMessages::new(64 << 10, 16 * MIB));
        }
        sim.start_all();
        sim.run_for(Duration::from_secs(1));
        let mut cluster = Cluster::of(sim);
        cluster.lead(FIRST);
        Run {
            sim: cluster.sim,
            callers: 32,
            command: vec![0xff; MIB / 4].into(),
            pending: Vec::new(),
            answered_bytes: 0,
        }
    }

    fn condition(&self, id: NodeId) -> DiskCondition {
        let node = self.sim.machines[&id].node.as_ref();
        let status = node.map(|node| node.shared.disk_status(self.sim.clock(id)));
        status.unwrap_or_default().condition
    }

    /// Runs the load until `is_done` holds, for at most this time. Returns whether it holds.
    fn run_until(&mut self, millis: u64, is_done: impl Fn(&Run) -> bool) -> bool {
        let end = self.sim.now() + Duration::from_millis(millis);
        while !is_done(self) && self.sim.now() < end {
            if let Some(leader) = self.sim.leader() {
                self.propose(leader);
            }
            self.sim.run_for(Duration::from_millis(5));
            for ticket in std::mem::take(&mut self.pending) {
                match self.sim.take_outcome(ticket) {
                    None => self.pending.push(ticket),
                    Some(Outcome::Decided(Ok(_))) => self.answered_bytes += self.command.len(),
                    // A change of the leader can overwrite commands that no majority had stored.
                    Some(Outcome::Decided(Err(Undecided::Lost))) => {}
                    Some(other) => panic!("a proposal ends as {other:?}"),
                }
            }
        }
        is_done(self)
    }

    fn propose(&mut self, leader: NodeId) {
        let raft = self.sim.raft(leader).expect("it runs");
        assert!(
            raft.log().bytes() <= MAX_LOG_BYTES,
            "the leader's log has no bound"
        );
        // A new leader may not have applied its predecessor's commands yet.
        let is_new = raft.lacks_first_commit();
        while self.pending.len() < self.callers {
            match self.sim.propose(leader, self.command.clone()) {
                Ok(ticket) => self.pending.push(ticket),
                Err(Some(biglock::ProposeError::Busy)) => return assert!(is_new, "it is busy"),
                Err(_) => return,
            }
        }
    }
}
