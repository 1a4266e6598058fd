//! Injects two kinds of faults: pauses of a whole process, and faults that hit a node right after
//! it changes its role.

use biglock::NodeId;

use super::faults::Fault;
use super::{HEARTBEAT, Swarm, TIMEOUT};
use crate::Sim;
use crate::callers::Call;
use crate::goals::Reached;

impl Swarm {
    /// Pauses a node's process while the others keep running, usually long enough for its lease to
    /// expire and a new leader to be elected. On resuming, the node first handles a read, which
    /// must not be stale.
    pub(super) fn pause_process(&mut self, id: NodeId) {
        let time = self.choose(&[TIMEOUT / 3, TIMEOUT, TIMEOUT * 2]);
        let end = self.sim.now() + time;
        self.sim
            .act(format!("{} is paused for {time:?}", self.sim.title(id)));
        // The node may report a slow disk, because the pause prolongs any write in progress.
        self.slowed.insert(id);
        self.sim.enter(id, "is paused", |machine, context| {
            machine.pause(context, time)
        });
        // Stop the calls early, because `work_for` can overrun by three heartbeat intervals.
        self.work_for(time - HEARTBEAT * 3);
        self.sim.run_for(end.since(self.sim.now()));
        let is_deposed = self.sim.leads(id) && self.sim.leader() != Some(id);
        let has_lease = self.machine(id).settings.lease.is_some();
        self.sim
            .context
            .reaches(Reached::PauseOutlastsLease, is_deposed && has_lease);
        self.call(id, Call::Read);
    }

    /// Triggers an election, and injects a fault into a node right after its role changes.
    pub(super) fn strike_after_role_change(&mut self, successor: NodeId) {
        let leader = self.any_leader();
        if self.one_in(2) || !self.transfer(leader, successor) {
            self.cause(Fault::Restart, leader);
        }
        let Some(id) = self.await_role_change() else {
            return;
        };
        if self.one_in(2) {
            // Stall the disk, so that the write caused by the role change is still in progress when
            // the fault hits.
            self.stall(id, HEARTBEAT * 2);
        }
        let delay = self.pause(&[0, 5, 30]);
        self.sim.run_for(delay);
        let fault = self.choose(&[Fault::Pause, Fault::Pause, Fault::Restart, Fault::Isolate]);
        self.sim
            .context
            .reaches(Reached::FaultAfterRoleChange, true);
        self.cause(fault, id);
    }

    /// Runs until a node becomes leader, and returns that node. Any other role change also ends the
    /// wait, with a probability of 1 in 5. Returns `None` after two election timeouts.
    fn await_role_change(&mut self) -> Option<NodeId> {
        let end = self.sim.now() + TIMEOUT * 2;
        loop {
            let roles: Vec<_> = self.sim.ids().map(|id| (id, self.sim.role(id))).collect();
            let changed = |sim: &Sim| {
                roles
                    .iter()
                    .copied()
                    .find(|&(id, role)| sim.role(id) != role)
            };
            self.sim
                .run_until(end.since(self.sim.now()), |sim| changed(sim).is_some());
            let (id, _) = changed(&self.sim)?;
            if self.sim.leads(id) || self.one_in(5) {
                return Some(id);
            }
        }
    }
}
