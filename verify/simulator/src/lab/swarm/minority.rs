//! Checks that a healthy majority keeps serving while the other voters are degraded or down.

use std::time::Duration;

use biglock::NodeId;
use biglock::raft::Payload;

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
        for &id in faulty {
            self.degrade(id, LIMIT * 3);
        }
        self.start(lags);
        self.expect_service(&healthy);
        // Check again after enough time for a leader with a hung disk to step down.
        self.work_for(TIMEOUT * 4);
        self.expect_service(&healthy);
        self.speed_up_disks(Duration::ZERO);
    }

    /// Proposes commands until these nodes have applied a new entry.
    fn expect_service(&mut self, nodes: &[NodeId]) {
        let (goal, end) = (self.sim.last_committed() + 1, self.sim.now() + LIMIT);
        let serves = |sim: &Sim| nodes.iter().all(|&id| sim.applied(id) >= goal);
        while !self.sim.run_until(HEARTBEAT * 2, serves) {
            assert!(
                self.sim.now() < end,
                "while a minority is faulty, {nodes:?} do not apply entry {goal} within {LIMIT:?}"
            );
            self.check_deadlines();
            let leader = self.any_leader();
            self.call(leader, Call::Propose(Payload::Command("x".into())));
        }
    }
}
