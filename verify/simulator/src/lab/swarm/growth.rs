//! Tests clusters whose members keep changing, starting right after the first election. Most grow
//! from a single node, and outlive their initial members.
//!
//! A joining node replays the cluster's history, so it passes through old configurations and old
//! registries of data directories. The test interrupts it at a random entry, and may leave it
//! there, connected only to other nodes that lag. Some runs also [reuse node IDs](super::reuse).

use std::collections::{BTreeMap, BTreeSet};

use biglock::NodeId;
use biglock::raft::{Change, Members, Payload, Raft, Settings};

use super::faults::Fault;
use super::reuse::Predecessor;
use super::{HEARTBEAT, Swarm, TIMEOUT};
use crate::Sim;
use crate::callers::Call;
use crate::goals::Reached;
use crate::machine::Machine;

/// The number of operator actions and faults in a run.
const STEPS: usize = 12;

const MACHINES: u64 = 7;

/// What the simulated operator knows about the machines. Only the `growth` test fills this in.
#[derive(Default)]
pub(super) struct Fleet {
    pub(super) initial_members: Members,
    /// The machines that are not yet in use or were taken out of service. `repair` does not start
    /// them.
    pub(super) offline: BTreeSet<NodeId>,
    /// The former owner of each reused node ID.
    pub(super) predecessors: BTreeMap<NodeId, Predecessor>,
    /// Whether the nodes take snapshots only on request, so that the early history stays available.
    pub(super) keeps_history: bool,
    /// The nodes that the test has cut off from the others, but not from each other.
    pub(super) lagging: BTreeSet<NodeId>,
}

/// The leader, if it knows all committed entries and has no membership change in progress.
pub(super) fn ready_leader(sim: &Sim) -> Option<&Raft> {
    sim.raft(sim.leader()?).filter(|raft| {
        raft.commit() == sim.last_committed()
            && raft.log().term_at(raft.commit()) == Some(raft.term())
            && raft.members_since() <= raft.commit()
    })
}

impl Swarm {
    /// Adds and removes members under faults.
    pub(super) fn grow(&mut self) {
        self.prepare_fleet();
        if self.one_in(2) {
            self.add_clients();
        }
        let (size, reuses_ids) = (self.choose(&[1, 1, 2, 2, 3]), !self.one_in(4));
        for step in 0..STEPS {
            let members = self.committed_members();
            match self.sim.random().u8(..10) {
                0 | 1 if step > 0 => self.cause_faults(2),
                2 if step > 0 => self.let_any_node_lag(),
                3 if step > 0 && members.learners().all(|id| self.may_promote(id)) => {
                    let id = self.any_node();
                    self.cause(Fault::ChangeMembers, id);
                }
                _ if members.voters().count() > size || members.len() > 4 => self.remove_member(),
                _ => self.add_member(reuses_ids),
            }
            self.promote_learners();
            let time = self.pause(&[5, 100]);
            self.work_for(time);
        }
        // `endure_faults` may promote any learner, so call it only if all nodes in service are safe
        // to promote. It is slow, so even then call it in only one run out of ten.
        let is_ready = |id| self.fleet.offline.contains(&id) || self.may_promote(id);
        if self.sim.ids().all(is_ready) && self.one_in(10) {
            self.endure_faults();
        }
        self.remove_offline_members();
    }

    fn prepare_fleet(&mut self) {
        // Disable random membership changes. `grow` makes its own, because it must take reused node
        // IDs into account.
        (self.kinds).retain(|kind| !matches!(kind, Fault::Replace | Fault::ChangeMembers));
        self.fleet.initial_members = self.committed_members();
        for id in (self.ids().len() as u64 + 1..=MACHINES).map(NodeId) {
            let machine = Machine::new(id, Settings::new(id, Members::default()), self.new_disk());
            self.sim.machines.insert(id, machine);
            self.fleet.offline.insert(id);
        }
        // Sometimes cut off a node to delay the first registry of data directories, which the
        // leader creates only after every member has reported its directory.
        if self.fleet.initial_members.len() > 2 && self.one_in(2) {
            self.let_any_node_lag();
        }
    }

    /// Waits for a [`ready_leader`]. If none appears in time, repairs the faults and waits again.
    fn await_leader(&mut self) -> Option<NodeId> {
        let is_ready = |sim: &Sim| ready_leader(sim).is_some();
        if !self.sim.run_until(TIMEOUT * 3 / 2, is_ready) {
            self.fleet.lagging.clear();
            self.repair();
            self.sim.run_until(TIMEOUT * 4, is_ready);
        }
        ready_leader(&self.sim).map(Raft::id)
    }

    /// Requests a change as soon as a leader can accept one. Returns whether it was accepted.
    fn request(&mut self, change: Change) -> bool {
        let Some(leader) = self.await_leader() else {
            return false;
        };
        let raft = self.sim.raft(leader);
        let is_early = raft.is_some_and(|it| it.folder().is_some() && it.registry().is_none());
        (self.sim).act(format!("leader {} is asked for {change:?}", leader.0));
        let is_accepted = self.call(leader, Call::Change(change));
        (self.sim.context).reaches(Reached::ChangeBeforeRegistration, is_accepted && is_early);
        is_accepted
    }

    fn add_member(&mut self, reuses_ids: bool) {
        self.await_leader();
        let reused = (reuses_ids && !self.one_in(5)).then(|| self.reuse_an_id());
        let is_unused = |id: &NodeId| self.sim.machines[id].boot == 0;
        let unused = self.fleet.offline.iter().copied().find(is_unused);
        let Some(id) = reused.flatten().or(unused) else {
            return self.cause_faults(1);
        };
        self.fleet.offline.remove(&id);
        self.reconnect(id);
        let address = String::new();
        self.request(Change::AddLearner { id, address });
        if self.one_in(10) {
            self.force_promotion(id);
        }
        // Let the log grow before the new node starts, as if the operator were slow to start it.
        self.fill_messages();
        let time = self.pause(&[0, 30, 100]);
        self.work_for(time);
        self.start_joiner(id);
        for _ in 0..self.choose(&[0, 1, 1, 2, 2, 2, 3]) {
            self.reconnect(id);
            self.interrupt_catch_up(id);
        }
        if !self.one_in(4) {
            self.reconnect(id);
            self.start(id);
            self.await_entry(id, self.sim.last_committed());
        }
    }

    /// Usually appends a few commands of the maximum size, so that a joining node seldom receives
    /// two membership changes in one message.
    fn fill_messages(&mut self) {
        let leader = self.any_leader();
        let size = self.sim.raft(leader).map_or(0, Raft::max_command);
        for _ in 0..self.choose(&[0, 2, 2, 3, 3]) {
            self.call(
                leader,
                Call::Propose(Payload::Command(vec![b'x'; size].into())),
            );
        }
    }

    fn log_end(&self, id: NodeId) -> u64 {
        self.sim.raft(id).map_or(0, |raft| raft.log().last().index)
    }

    fn await_entry(&mut self, id: NodeId, index: u64) {
        let has_entry = |sim: &Sim| sim.raft(id).is_none_or(|it| it.log().last().index >= index);
        self.sim.run_until(TIMEOUT, has_entry);
    }

    /// Lets the joining node catch up to a chosen entry, and then injects a fault. That entry is
    /// usually a change of the membership or of the directory registry, and the fault usually
    /// outlasts the node's election timeout.
    fn interrupt_catch_up(&mut self, id: NodeId) {
        self.start(id);
        let (next, committed) = (self.log_end(id) + 1, self.sim.last_committed());
        let is_change = |index: &u64| {
            let payload = self.sim.committed(*index).map(|entry| &entry.payload);
            matches!(payload, Some(Payload::Members(_) | Payload::Registry(_)))
        };
        let mut stops: Vec<u64> = (next..=committed).filter(is_change).collect();
        stops.push(self.sim.random().u64(next..=committed.max(next)));
        let any = self.choose(&stops);
        let stop = self.choose(&[stops[0], stops[0], any]);
        self.await_entry(id, stop);
        let is_midway = (1..committed).contains(&self.log_end(id));
        if !self.one_in(6) {
            self.let_lag(id);
            self.sim.context.reaches(Reached::JoinerCutOff, is_midway);
            let time = self.choose(&[HEARTBEAT / 20, HEARTBEAT, TIMEOUT]);
            self.sim.run_for(time);
            self.note_old_configuration(id);
        }
        match self.sim.random().u8(..6) {
            0..3 => {
                self.cause(Fault::Restart, id);
                let restarts = is_midway && self.sim.is_up(id);
                let is_reused = self.fleet.predecessors.contains_key(&id);
                let context = &mut self.sim.context;
                context.reaches(Reached::JoinerRestarted, restarts);
                context.reaches(Reached::ReusedIdRestarted, restarts && is_reused);
            }
            3 => {
                let (fault, leader) = (self.choose(&self.kinds.clone()), self.any_leader());
                let target = self.choose(&[id, id, leader]);
                self.cause(fault, target);
            }
            _ => {}
        }
        let time = self.choose(&[HEARTBEAT, TIMEOUT, TIMEOUT, TIMEOUT, TIMEOUT * 3 / 2]);
        self.sim.run_for(time);
        self.note_old_configuration(id);
        self.check_reports();
    }

    fn promote_learners(&mut self) {
        for id in self.committed_members().learners() {
            if self.fleet.offline.contains(&id) {
                self.request(Change::Remove(id));
            } else if self.may_promote(id) && self.request(Change::Promote(id)) {
                self.fill_messages();
                self.await_leader();
            } else if self.one_in(3) {
                self.reconnect(id);
            }
        }
        let (members, initial_members) = (self.committed_members(), &self.fleet.initial_members);
        let has_grown = initial_members.len() == 1 && members.voters().count() >= 3;
        let has_initial_member = initial_members.ids().any(|id| members.contains(id));
        self.sim.context.reaches(Reached::GrowthFromOne, has_grown);
        (self.sim.context).reaches(Reached::InitialMembersReplaced, !has_initial_member);
    }

    fn force_promotion(&mut self, id: NodeId) {
        let Some(leader) = self.await_leader().filter(|_| self.may_promote(id)) else {
            return;
        };
        (self.sim).act(format!("server {} is promoted by force", id.0));
        if !self.shared.guards {
            self.sim.context.checks.configurations.forced.insert(id);
        }
        let change = Change::Promote(id);
        let is_accepted = self.with_raft(leader, |raft, at| raft.force_change(at, &change).is_ok());
        (self.sim.context).reaches(Reached::ForcedPromotion, is_accepted == Some(true));
    }

    /// Removes a member, usually the oldest. The removed node is often left running, as if the
    /// operator had forgotten to stop it.
    fn remove_member(&mut self) {
        let members: Vec<NodeId> = self.committed_members().ids().collect();
        let any = self.choose(&members);
        let is_original = |id: &&NodeId| !self.fleet.predecessors.contains_key(id);
        let oldest = *members.iter().find(is_original).unwrap_or(&any);
        let id = self.choose(&[oldest, oldest, oldest, any]);
        // Sometimes cut off a node, so that it does not learn of the removal. With three members or
        // fewer, cut off only the node being removed, because the quorum may need the others.
        let misses = if members.len() > 3 { any } else { id };
        if !self.sim.leads(misses) && self.one_in(2) {
            self.let_lag(misses);
        }
        self.request(Change::Remove(id));
        self.await_leader();
        if self.has_left(id) && self.one_in(3) {
            self.sim.shut_down(id);
            self.fleet.offline.insert(id);
        }
    }

    /// Whether `id` is absent from the committed configuration, and from every configuration that
    /// may still be committed.
    pub(super) fn has_left(&self, id: NodeId) -> bool {
        !self.possible_members().iter().any(|it| it.contains(id))
    }

    /// Ends the faults, and removes the learners that will never run again.
    fn remove_offline_members(&mut self) {
        self.end_faults();
        let end = self.sim.now() + TIMEOUT * 150;
        while let Some(&id) = self.fleet.offline.iter().find(|&&id| !self.has_left(id)) {
            assert!(self.sim.now() < end, "without faults, {id} is not removed");
            let leader = self.any_leader();
            self.call(leader, Call::Change(Change::Remove(id)));
            self.sim.run_for(HEARTBEAT);
        }
    }

    fn let_any_node_lag(&mut self) {
        let id = self.any_node();
        self.let_lag(id);
    }

    fn let_lag(&mut self, id: NodeId) {
        self.fleet.lagging.insert(id);
        self.separate_lagging_nodes();
    }

    fn reconnect(&mut self, id: NodeId) {
        if self.fleet.lagging.remove(&id) {
            self.separate_lagging_nodes();
        }
    }

    fn separate_lagging_nodes(&mut self) {
        let lags = |id: &NodeId| self.fleet.lagging.contains(id);
        let (lagging, others): (Vec<_>, Vec<_>) = self.sim.ids().partition(lags);
        self.sim.partition(&[&lagging, &others]);
    }
}
