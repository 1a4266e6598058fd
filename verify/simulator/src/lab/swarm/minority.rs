//! Checks that a healthy majority keeps serving while the other voters are degraded or down.
//!
//! Commits must never need an operator's help. A healthy follower may stay behind in only one
//! state: the leader's reads hang, it has
//! stepped down for them, and it was re-elected. The test then transfers the leadership, as the
//! manual advises, and the follower must catch up.

use std::time::Duration;

use biglock::raft::Payload;
use biglock::{NodeId, Term};

use super::disks::FOR_EVER;
use super::{HEARTBEAT, Swarm, TIMEOUT};
use crate::Sim;
use crate::callers::Call;

/// The time in which the healthy members must commit and apply a command.
const LIMIT: Duration = TIMEOUT.saturating_mul(20);

impl Swarm {
    /// Injects faults into the largest possible minority of the voters, usually including the
    /// leader, while a healthy member lags. All healthy members must still apply new commands. Call
    /// this only after the cluster has recovered from earlier faults.
    pub(super) fn serve_with_faulty_minority(&mut self) {
        self.sim.context.checks.is_calm = false;
        let (members, leader) = (self.members(), self.any_leader());
        let mut voters: Vec<NodeId> = members.voters().collect();
        self.sim.random().shuffle(&mut voters);
        if !self.one_in(4) {
            voters.sort_by_key(|&id| id != leader);
        }
        let faulty = &voters[..voters.len() - members.majority()];
        let healthy: Vec<NodeId> = members.ids().filter(|id| !faulty.contains(id)).collect();
        let lags = self.choose(&healthy);
        if lags != leader && !faulty.is_empty() {
            self.sim.crash(lags);
            for _ in 0..self.choose(&[1, 3]) {
                self.work_for(TIMEOUT);
                if self.one_in(2) {
                    self.call(leader, Call::Snapshot);
                }
            }
        }
        let first_term = self.sim.term(leader);
        for &id in faulty {
            self.degrade(id, FOR_EVER);
        }
        self.start(lags);
        self.expect_service(&healthy, first_term);
        // Check again after enough time for a leader with a hung disk to step down.
        self.work_for(TIMEOUT * 4);
        self.expect_service(&healthy, first_term);
        self.speed_up_disks(Duration::ZERO);
    }

    /// Checks that these nodes apply a new entry, after a leadership transfer if the manual calls
    /// for one. The faults began in `first_term`.
    fn expect_service(&mut self, nodes: &[NodeId], first_term: Term) {
        let Err(failure) = self.apply_new_entry(nodes) else {
            return;
        };
        let Some(leader) = self.reelected_with_hung_reads(first_term) else {
            panic!("{failure}");
        };
        let mut others = nodes.to_vec();
        others.retain(|&id| !self.needs_disk_of(leader, id));
        assert!(others.len() < nodes.len(), "{failure}");
        // A commit needs at least one healthy voter, so that voter can take over.
        let members = self.committed_members();
        let Some(&to) = others.iter().find(|&&id| members.votes(id)) else {
            panic!("{failure}");
        };
        if let Err(failure) = self.apply_new_entry(&others) {
            panic!("{failure}, although they need nothing from the leader's disk");
        }
        assert!(
            self.transfer(leader, to),
            "{leader} has hung reads, and refuses a transfer to {to}"
        );
        if let Err(failure) = self.apply_new_entry(nodes) {
            panic!("{failure}, even after a transfer from {leader} to {to}");
        }
    }

    /// Proposes commands until these nodes have applied a new entry. Fails after [`LIMIT`].
    fn apply_new_entry(&mut self, nodes: &[NodeId]) -> Result<(), String> {
        let (goal, end) = (self.sim.last_committed() + 1, self.sim.now() + LIMIT);
        let serves = |sim: &Sim| nodes.iter().all(|&id| sim.applied(id) >= goal);
        while !self.sim.run_until(HEARTBEAT * 2, serves) {
            if self.sim.now() >= end {
                return Err(format!(
                    "while a minority is faulty, {nodes:?} do not apply entry {goal} within \
                     {LIMIT:?}"
                ));
            }
            self.check_deadlines();
            let leader = self.any_leader();
            self.call(leader, Call::Propose(Payload::Command("x".into())));
        }
        Ok(())
    }

    /// The leader, if its reads hang, and it has already stepped down for them in `first_term` or
    /// later.
    fn reelected_with_hung_reads(&self, first_term: Term) -> Option<NodeId> {
        let leader = self.sim.leader()?;
        let node = self.sim.machines[&leader].node.as_ref()?;
        let is_stalled = self.sim.now() < self.sim.disk(leader).faults().stalled_until;
        let has_stepped_down = node.stepped_down_for_reads >= Some(first_term);
        (is_stalled && node.files.is_reading() && has_stepped_down).then_some(leader)
    }

    /// Whether the follower `id` lacks entries that `leader` no longer has in memory.
    fn needs_disk_of(&self, leader: NodeId, id: NodeId) -> bool {
        self.sim.raft(leader).is_some_and(|raft| {
            let followers = raft.followers(self.sim.clock(leader));
            (followers.get(&id)).is_some_and(|it| it.matched < raft.log().before().index)
        })
    }
}
