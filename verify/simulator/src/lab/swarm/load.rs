//! The workload of a swarm test: clients, and random API calls whose results are checked.

use std::time::Duration;

use biglock::kv::Command;
use biglock::node::{Leadership, WaitCondition};
use biglock::raft::{Change, Payload, Raft, StepContext};
use biglock::{NodeId, SessionRequest};

use super::{HEARTBEAT, Swarm, TIMEOUT};
use crate::Context;
use crate::callers::Call;
use crate::lab::kv::anything;
use crate::machine::Machine;

impl Swarm {
    /// Adds two clients, or sometimes none, so that the cluster is idle between the test's own
    /// calls.
    pub(super) fn add_clients(&mut self) {
        for _ in 0..self.choose(&[0, 2, 2]) {
            let mut plan = anything().thinking(self.up_to(&[40, 200]));
            plan.session = self.choose(&[TIMEOUT, TIMEOUT * 100]);
            self.sim.add_client(plan);
        }
    }

    /// Makes a call whose result is checked. Returns whether the node accepted it.
    pub(super) fn call(&mut self, id: NodeId, call: Call) -> bool {
        let begin = |machine: &mut Machine, context: &mut Context| machine.begin(context, call);
        self.sim.enter(id, "gets a call", begin) == Some(true)
    }

    /// Checks that no call has waited too long.
    pub(super) fn check_deadlines(&mut self) {
        let now = self.sim.now();
        for machine in self.sim.machines.values_mut() {
            let now = machine.clock(now);
            if let Some(node) = &mut machine.node {
                node.callers.check_deadlines(&node.shared.raft, now);
            }
        }
    }

    /// Runs `body` on the node's `Raft` in a critical section, for operations that only the node's
    /// own threads normally perform. Returns `None` if the node is down.
    pub(super) fn with_raft<T>(
        &mut self,
        id: NodeId,
        body: impl FnOnce(&mut Raft, StepContext) -> T,
    ) -> Option<T> {
        self.sim.raft(id)?;
        let random = self.sim.random().u64(..);
        self.sim.call(id, |node, now| {
            body(&mut node.raft, StepContext { now, random })
        })
    }

    /// Runs the simulation for at least `time`, while making random API calls.
    pub(super) fn work_for(&mut self, time: Duration) {
        let end = self.sim.now() + time;
        while self.sim.now() < end {
            let (leader, any) = (self.any_leader(), self.any_node());
            let id = self.choose(&[leader, leader, any]);
            match self.sim.random().u8(..11) {
                0..4 => {
                    for _ in 0..self.choose(&[1, 1, 1, 5]) {
                        let payload = self.payload(id);
                        self.call(id, Call::Propose(payload));
                    }
                }
                4 | 5 => drop(self.call(leader, Call::Read)),
                6 | 7 => drop(self.call(any, Call::Read)),
                8 => drop(self.call(id, Call::Confirm)),
                _ => self.watch(id),
            }
            let pause = self.pause(&[2, 30, 60]);
            self.sim.run_for(pause);
            self.check_deadlines();
        }
    }

    /// Returns a random command or session request. Its keys differ from those of the simulated
    /// clients, so it does not affect their linearizability check.
    pub(super) fn payload(&mut self, id: NodeId) -> Payload {
        let size = self.choose(&[1, 10, 10, 60, 120, 400]);
        let key = self.choose(&["a", "b", "c"]);
        let value = format!("{:size$}", self.sim.random().u8(..));
        let command = self
            .choose(&[Command::put(key, value), Command::get(key)])
            .into();
        let session = self.session;
        // Use or close the session only if this function opened it. The predicted ID may have gone
        // to a simulated client, whose session must not be disturbed.
        let opened = self.sim.committed(session).map(|entry| &entry.payload);
        let open = SessionRequest::Open {
            patience: TIMEOUT * 2,
        };
        let is_ours = matches!(opened, Some(Payload::Session(request)) if **request == open);
        Payload::Session(Box::new(match self.sim.random().u8(..24) {
            0 | 1 => {
                self.session = self
                    .sim
                    .raft(id)
                    .map_or(0, |raft| raft.log().last().index + 1);
                open
            }
            2 if is_ours => SessionRequest::Close { session },
            3..12 if is_ours => {
                let (sequence, seen) = (self.choose(&[1, 2, 3]), self.choose(&[1, 1, 2, 3]));
                SessionRequest::Call {
                    session,
                    sequence,
                    seen,
                    command,
                }
            }
            _ => return Payload::Command(command),
        }))
    }

    fn watch(&mut self, id: NodeId) {
        let Some(raft) = self.sim.raft(id) else {
            return;
        };
        let (term, leader, commit) = (raft.term(), raft.leader(), raft.commit());
        let (other, asked) = (self.any_node(), self.sim.clock(id));
        let goal = self.choose(&[
            WaitCondition::Leader,
            WaitCondition::Change(Leadership { term, leader }),
            WaitCondition::Applied(commit),
            WaitCondition::Applied(commit + 1),
            WaitCondition::Applied(commit + 4),
            WaitCondition::Learner(other),
            WaitCondition::MemberChange {
                without: Some(other),
                asked,
            },
            WaitCondition::Stop,
        ]);
        self.call(id, Call::Watch(goal));
    }

    /// Starts a leadership transfer from `id` to `to`, and watches for its result in the
    /// background. Returns whether the node accepted both requests.
    pub(super) fn transfer(&mut self, id: NodeId, to: NodeId) -> bool {
        let term = self.sim.term(id);
        self.sim.is_up(id)
            && self.sim.transfer(id, to).is_ok()
            && self.call(id, Call::Watch(WaitCondition::Transfer { to, term }))
    }

    /// Waits for one heartbeat interval, and then requests a membership change. Also tests the
    /// leader's safety check, `check_majority_after`: it must refuse to drop a voter unless a
    /// majority of the remaining voters replied during the wait.
    pub(super) fn change(&mut self, change: Change) {
        let id = self.any_leader();
        let asked = self.sim.clock(id);
        self.work_for(HEARTBEAT);
        if let Some(node) = self.sim.machines[&id]
            .node
            .as_ref()
            .filter(|_| self.sim.leads(id))
            && let raft = &node.shared.raft
            && raft.members_since() <= raft.commit()
            && let Ok(after) = raft.members().with(&change)
            && after.voters().count() < raft.members().voters().count()
            && raft
                .check_majority_after(&change, asked, self.sim.clock(id))
                .is_ok()
        {
            let last_contact = node
                .callers
                .last_contact
                .iter()
                .filter(|(_, at)| **at >= asked);
            let live = last_contact.map(|(id, _)| *id).chain([id]).collect();
            assert!(
                after.are_majority(&live),
                "{id} permits {change:?}, and only {live:?} have replied"
            );
        }
        self.sim
            .act(format!("server {} is asked for {change:?}", id.0));
        self.call(id, Call::Change(change));
    }
}
