//! Pauses whole processes, and aims faults at the moment after a node has changed its role.

use biglock::NodeId;

use super::faults::Fault;
use super::{HEARTBEAT, Swarm, TIMEOUT};
use crate::Sim;
use crate::callers::Call;
use crate::goals::Reached;

impl Swarm {
    /// Pauses a process while the others work, mostly for longer than a lease and an election. A
    /// read is the first thing that it handles afterwards.
    pub(super) fn pause_process(&mut self, id: NodeId) {
        let time = self.choose(&[TIMEOUT / 3, TIMEOUT, TIMEOUT * 2]);
        let end = self.sim.now() + time;
        self.sim
            .act(format!("{} is paused for {time:?}", self.sim.title(id)));
        // A write in progress seems slow to the node.
        self.slowed.insert(id);
        self.sim.enter(id, "is paused", |machine, context| {
            machine.pause(context, time)
        });
        // `work_for` can overrun by three heartbeats.
        self.work_for(time - HEARTBEAT * 3);
        self.sim.run_for(end.since(self.sim.now()));
        let is_deposed = self.sim.leads(id) && self.sim.leader() != Some(id);
        let has_lease = self.machine(id).settings.lease.is_some();
        self.sim
            .context
            .reaches(Reached::PauseOutlastsLease, is_deposed && has_lease);
        self.call(id, Call::Read);
    }

    /// Provokes an election, and causes a fault at a node that has just changed its role in it.
    pub(super) fn strike_after_role_change(&mut self, successor: NodeId) {
        let leader = self.any_leader();
        if self.one_in(2) || !self.transfer(leader, successor) {
            self.cause(Fault::Restart, leader);
        }
        let Some(id) = self.await_role_change() else {
            return;
        };
        if self.one_in(2) {
            // The write that the new role has begun is still in progress when the fault occurs.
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

    /// Runs until a node becomes leader, or less often until any other change of a role.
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
