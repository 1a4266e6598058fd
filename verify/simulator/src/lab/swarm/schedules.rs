//! Tests that Raft stays safe when random faults, elections and membership changes come
//! milliseconds apart. Nodes campaign without waiting for their timeouts, and members are changed
//! without the precautions that an operator would take.

use std::time::Duration;

use biglock::NodeId;
use biglock::raft::{Change, Payload};

use super::faults::Fault;
use super::recovery::settled;
use super::{Focus, HEARTBEAT, Swarm, TIMEOUT, run};
use crate::between;
use crate::callers::Call;
use crate::machine::Machine;

/// The number of faults in a schedule.
pub(super) const LENGTH: usize = 200;

/// Combines crashes and network faults with clock jumps, early campaigns and arbitrary membership
/// changes.
pub fn safety_holds_under_random_schedules(seed: u64) {
    run(seed, Focus::Schedules);
}

/// Liveness (§5.6 of the Raft paper): after random faults without membership changes, a stable
/// leader is elected in time. All members must follow it and apply its next proposal.
pub fn once_the_network_heals_a_leader_is_elected_and_stays(seed: u64) {
    let mut swarm = Swarm::new(seed, Focus::Schedules);
    swarm.kinds.retain(|kind| !matches!(kind, Fault::AnyChange));
    let length = swarm.sim.random().usize(..LENGTH / 2);
    swarm.cause_faults(length);
    swarm.end_faults();
    // Let any overdue timers fire first.
    swarm.sim.run_for(TIMEOUT);
    swarm.expect(TIMEOUT * 29, "the members follow no leader", |sim| {
        settled(sim).is_some()
    });
    let (leader, members) = (swarm.any_leader(), swarm.members());
    let term = swarm.sim.term(leader);
    swarm.sim.run_for(TIMEOUT * 20);
    assert!(
        settled(&swarm.sim).is_some_and(|raft| (raft.id(), raft.term()) == (leader, term)),
        "without faults, {leader} does not stay the leader of {term}"
    );
    let index = swarm.sim.last_committed() + 1;
    swarm.call(leader, Call::Propose(Payload::Command("x".into())));
    swarm.expect(HEARTBEAT * 3, "a member applies no new entry", |sim| {
        members.ids().all(|id| sim.applied(id) >= index)
    });
}

impl Swarm {
    /// Makes a node's clock jump ahead. The node may then report a write in progress as slow.
    pub(super) fn jump_clock(&mut self, id: NodeId) {
        let time = between(self.sim.random(), &(Duration::ZERO..TIMEOUT / 2));
        self.slowed.insert(id);
        let action = format!("the clock of server {} jumps by {time:?}", id.0);
        self.sim.act(action);
        self.sim.enter(id, "wakes a thread", |machine, context| {
            machine.jump_clock(context, time);
        });
    }

    /// A node campaigns before its election timeout.
    pub(super) fn campaign_early(&mut self, id: NodeId) {
        self.sim.act(format!("server {} may campaign", id.0));
        self.sim.enter(id, "campaigns", Machine::campaign_early);
    }

    /// Requests a random membership change for `id`, without checking that a working majority
    /// remains.
    pub(super) fn request_any_change(&mut self, id: NodeId) {
        let (leader, address) = (self.any_leader(), String::new());
        let change = self.choose(&[
            Change::AddLearner { id, address },
            Change::Promote(id),
            Change::Demote(id),
            Change::Remove(id),
        ]);
        let action = format!("server {} is asked for {change:?}", leader.0);
        self.sim.act(action);
        self.call(leader, Call::Change(change));
    }
}
