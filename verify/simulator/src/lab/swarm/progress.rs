//! The liveness check of the swarm tests. The test [heals a majority](super::majority) and gives it
//! a fixed time to recover. After that, every call must succeed and the term must not change.
//!
//! The calls go to the leader, and to the healed nodes that are connected to it. The leader need
//! not be a healed node, because Raft keeps any leader that can still commit.
//!
//! A leader that was not healed may have corrupt or hung files, which it notices only when it needs
//! to read them. Or its disk may be slower than the healed nodes' disks, so that any of its writes
//! can be the first to fall too far behind them. Either can happen at any time, and the leader is
//! then supposed to step down.
//!
//! The check starts over in these cases, but only once, and only if that leader has served a write
//! since the check began. Without this last condition, a leader could block the cluster for the
//! whole recovery period and still pass.

use std::time::Duration;

use biglock::raft::Payload;
use biglock::{NodeId, Term};

use super::majority::Majority;
use super::{Swarm, TIMEOUT};
use crate::Sim;
use crate::callers::Call;
use crate::goals::Reached;

/// The time allowed for recovery after a majority is healed. A leader can take ten election
/// timeouts to give up on a hung write, and an election can take eight more if earlier elections
/// have failed.
const WAIT: Duration = TIMEOUT.saturating_mul(30);

/// How long the liveness check keeps making calls. This is longer than a node takes to react to any
/// hung disk operation.
const SERVICE: Duration = TIMEOUT.saturating_mul(13);

/// A fault that hits all nodes at once, and that the healed majority must tolerate. It is injected
/// after the majority has caught up, just before the liveness check starts its calls.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SharedFault {
    HungFiles,
    FullDisks,
    SlowDisks,
}

/// A failure of the liveness check: either a call failed, or the leader was deposed during the
/// call.
pub(super) struct FailedCall {
    leader: NodeId,
    message: String,
}

impl Swarm {
    /// Runs the liveness check on a majority that was just healed. Returns the leader.
    pub(super) fn expect_progress(&mut self, majority: &Majority) -> NodeId {
        let first_attempt = self.check_progress(majority);
        self.conclude_progress(first_attempt, majority)
    }

    /// Evaluates the `result` of the first liveness check, and returns the leader. A failed check
    /// is retried once if an unhealed leader stepped down because of its disk. Any other failure
    /// panics.
    pub(super) fn conclude_progress(
        &mut self,
        mut result: Result<NodeId, FailedCall>,
        majority: &Majority,
    ) -> NodeId {
        if let Err(failure) = &result
            && !majority.contains(&failure.leader)
            && self.steps_down_for_its_disk(failure.leader, majority)
        {
            self.sim.context.reaches(Reached::SecondProgressCheck, true);
            result = self.check_progress(majority);
        }
        result.unwrap_or_else(|failure| panic!("{}", failure.message))
    }

    /// Whether `leader` has corrupt or hung files or a slower disk than the `majority`, and steps
    /// down within one election timeout. The wait is needed because such a leader already rejects
    /// calls while it transfers its leadership.
    pub(super) fn steps_down_for_its_disk(&mut self, leader: NodeId, majority: &Majority) -> bool {
        let disk = self.sim.disk(leader);
        (disk.has_failed() || disk.files_hang() || self.is_slower_than(leader, majority))
            && self.sim.run_until(TIMEOUT, |sim| !sim.leads(leader))
    }

    /// Whether the disk of `id` is slow, and even its fastest write takes longer than the slowest
    /// write of any node in `majority`. Among equally slow disks, a leader must stay.
    fn is_slower_than(&self, id: NodeId, majority: &Majority) -> bool {
        let latency = |id: NodeId| self.sim.disk(id).faults().latency;
        let is_faster = |&other: &NodeId| latency(other).end < latency(id).start;
        self.is_slow(id) && majority.iter().all(is_faster)
    }

    fn check_progress(&mut self, majority: &Majority) -> Result<NodeId, FailedCall> {
        use SharedFault::*;
        let fault = self.choose(&[HungFiles, HungFiles, FullDisks, SlowDisks]);
        let fault = self.one_in(4).then_some(fault);
        // If `fault` is set, disconnect the nodes outside the majority. Otherwise one of them could
        // need data from the leader's files. If the fault made those files unreadable, the leader
        // would be right to step down.
        self.wait_with_writes(majority, fault.is_some() || !self.resists_outsiders());
        self.check_calls(majority, fault)
    }

    /// Checks that the present leader stays, and that all calls succeed despite the `fault`.
    pub(super) fn check_calls(
        &mut self,
        majority: &Majority,
        fault: Option<SharedFault>,
    ) -> Result<NodeId, FailedCall> {
        let Some(leader) = self.sim.leader() else {
            panic!("a healed majority does not serve after {WAIT:?}: it has no leader");
        };
        if let Some(fault) = fault {
            self.share_fault(fault, majority);
        }
        let (leadership, members) = ((leader, self.sim.term(leader)), self.committed_members());
        let is_served = |id: &NodeId| members.contains(*id) && self.are_linked(leader, *id);
        let served: Vec<NodeId> = majority.iter().copied().filter(is_served).collect();
        let end = self.sim.now() + SERVICE;
        // The check may start over only after the leader has served a write, so a failure of this
        // first write is fatal.
        if let Err(failure) = self.check_call(leadership, leader, "a write", write()) {
            panic!("{}", failure.message);
        }
        let mut is_last_write = false;
        while !is_last_write {
            self.check_call(leadership, leader, "a confirmation", Call::Confirm)?;
            for &id in &served {
                self.check_call(leadership, id, "a read", Call::Read)?;
                if fault.is_none() && self.one_in(16) {
                    self.check_call(leadership, id, "a snapshot", Call::Snapshot)?;
                }
            }
            self.sim.run_for(TIMEOUT);
            is_last_write = self.sim.now() >= end;
            self.check_call(leadership, leader, "a write", write())?;
        }
        let context = &mut self.sim.context;
        context.reaches(Reached::LeaderInMajority, majority.contains(&leader));
        context.reaches(Reached::LeaderOutsideMajority, !majority.contains(&leader));
        Ok(leader)
    }

    /// Runs for the recovery period `WAIT`. Keeps proposing writes, because an idle leader would
    /// not notice a hung disk.
    fn wait_with_writes(&mut self, majority: &Majority, without_outsiders: bool) {
        let end = self.sim.now() + WAIT;
        while self.sim.now() < end {
            if without_outsiders {
                self.disconnect_outsiders(majority);
            }
            let leader = self.any_leader();
            self.call(leader, write());
            self.sim.run_for(TIMEOUT);
            self.check_deadlines();
        }
    }

    fn share_fault(&mut self, fault: SharedFault, majority: &Majority) {
        let is_instant = |&id: &NodeId| self.sim.disk(id).faults().instant;
        match fault {
            SharedFault::HungFiles => self.ids().into_iter().for_each(|id| self.hang_files(id)),
            SharedFault::FullDisks => majority.iter().for_each(|&id| self.fill_disks(id)),
            // Skip this fault if a node in the majority has a storage with instant writes. That
            // storage cannot be slowed, and the fault must slow all disks equally.
            SharedFault::SlowDisks if majority.iter().any(is_instant) => {}
            SharedFault::SlowDisks => self.slow_down_disks(),
        }
    }

    /// Makes a call that must succeed under this leader.
    fn check_call(
        &mut self,
        (leader, term): (NodeId, Term),
        id: NodeId,
        what: &str,
        call: Call,
    ) -> Result<(), FailedCall> {
        let stays = |sim: &Sim| sim.leader() == Some(leader) && sim.term(leader) == term;
        if let Some(node) = &mut self.machine(id).node {
            node.callers.follow_next_call();
        }
        let has_succeeded = |sim: &Sim| {
            let node = sim.machines[&id].node.as_ref();
            node.is_some_and(|node| node.callers.followed_call_has_succeeded())
        };
        let is_accepted = self.call(id, call);
        if is_accepted {
            (self.sim).run_until(SERVICE, |sim| has_succeeded(sim) || !stays(sim));
        }
        let message = if !stays(&self.sim) {
            format!(
                "a healed majority does not keep its leader after {WAIT:?}: {leader} loses {term}"
            )
        } else if !has_succeeded(&self.sim) {
            let outcome = if is_accepted { "fails" } else { "is refused" };
            format!("a healed majority does not serve after {WAIT:?}: {what} at {id} {outcome}")
        } else {
            return Ok(());
        };
        Err(FailedCall { leader, message })
    }
}

fn write() -> Call {
    Call::Propose(Payload::Command("x".into()))
}
