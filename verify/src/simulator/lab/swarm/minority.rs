//! Progress during faults: a healthy majority serves while the other voters half work or are off.

use std::cmp::Reverse;
use std::time::Duration;

use biglock::raft::Payload;
use biglock::{NodeId, StorageError};

use super::{HEARTBEAT, Swarm, TIMEOUT};
use crate::simulator::callers::Call;
use crate::simulator::{Event, Sim};

/// The time in which the healthy members must commit and apply a command.
const LIMIT: Duration = TIMEOUT.saturating_mul(20);

impl Swarm {
    /// Gives a node a fault that its machine does not report to the others. A hung disk works
    /// again after `time`.
    pub(super) fn degrade(&mut self, id: NodeId, time: Duration) {
        let disk = self.sim.disk(id).clone();
        let (entries, snapshot) = disk.look(|it| (it.log.last().index, it.log.before().index));
        let what = match self.sim.random().u8(..8) {
            0 | 1 => return self.sim.stall_disk(id, time),
            2 => {
                self.sim.crash(id);
                for other in self.ids() {
                    self.sim.network().cut(id, other);
                }
                "is powered off"
            }
            3 => {
                disk.damage_up_to(u64::MAX, u64::MAX);
                let error = StorageError::new("the folder is lost");
                self.sim.call(id, |node, now| node.data_lost(now, error));
                "loses its folder"
            }
            4 => {
                disk.damage_up_to(u64::MAX, u64::MAX);
                "can read nothing from its disk"
            }
            _ => {
                disk.damage_up_to(entries, snapshot);
                "cannot read what it has stored so far"
            }
        };
        self.sim.act(format!("server {} {what}", id.0));
    }

    /// Degrades as many voters of a recovered cluster as it can spare, mostly the leader among
    /// them, while a healthy member lags. All healthy members must apply new commands.
    pub(super) fn serve_with_faulty_minority(&mut self) {
        self.sim.context.laws.is_calm = false;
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
        // By now a leader with a hung disk has stepped down.
        self.work_for(TIMEOUT * 4);
        self.expect_service(&healthy);
        faulty.iter().for_each(|&id| self.end_stall(id));
    }

    /// Ends a stall early, also for the accesses that wait for its end.
    fn end_stall(&mut self, id: NodeId) {
        self.sim.stall_disk(id, Duration::ZERO);
        let context = &mut self.sim.context;
        let mut all = std::mem::take(&mut context.planned).into_vec();
        for Reverse(planned) in &mut all {
            if let Event::Written(of, _) | Event::Saved(of, _) | Event::Transferred(of, _) =
                planned.event
                && of == id
            {
                planned.at = context.now;
            }
        }
        context.planned = all.into();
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
            let leader = self.any_leader();
            self.call(leader, Call::Propose(Payload::Command("x".into())));
        }
    }
}
