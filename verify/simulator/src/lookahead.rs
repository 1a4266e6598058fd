//! Checks how a node would react to three events: a vote request during a leader's lease, the loss
//! of its data directory, and a message from another cluster. The vote request goes to a clone of
//! the node, and a temporary node with empty storage simulates the loss. These two events are thus
//! checked even if they never occur in the simulation itself.

use std::collections::BTreeSet;

use biglock::raft::{AppendResult, Body, ExpectedIdentity, Identity, Raft, StepContext, StorageId};
use biglock::{Message, NodeId, Position, Stored, Term, Time};
use biglock_spec::invariants::{check_foreign_message, enforce};

use super::goals::Reached;
use super::machine::{Machine, RunningNode};
use super::network::is_reply;
use super::{Context, Sim, altered};

/// Whether to look ahead after this message. Of the frequent kinds, only some are chosen.
pub(super) fn is_due(context: &Context, message: &Message) -> bool {
    let is_frequent = matches!(
        message.body.inner(),
        Body::AppendEntries { .. }
            | Body::AppendReply {
                answer: AppendResult::Matched(_),
                ..
            }
    );
    let period = if is_frequent { 32 } else { 3 };
    context.checks.looks_ahead && context.number.is_multiple_of(period)
}

impl Sim {
    /// Checks what the receiver of a message could do next.
    pub(super) fn look_ahead(&mut self, message: Message) {
        if let Some(receiver) = self.raft(message.to) {
            let (at, number) = (
                self.machines[&message.to].input(self.now()),
                self.context.number,
            );
            // Each altered message costs a copy of the node.
            if number.is_multiple_of(7) {
                altered::check(receiver, at, &message, number);
                altered::check_earlier_reads(receiver, at);
            }
        }
        if is_reply(message.body.inner()) {
            self.check_lease(message.to)
        } else {
            self.check_wrong_folder(message)
        }
    }

    /// Checks the lease of a leader that has not committed an entry of its term yet. That phase is
    /// too short for the sampled checks to meet it often.
    pub(super) fn check_first_lease(&mut self, id: NodeId) {
        let is_new = |raft: &Raft| raft.log().term_at(raft.commit()) != Some(raft.term());
        if self.context.checks.looks_ahead && self.raft(id).is_some_and(is_new) {
            self.check_lease(id);
        }
    }

    /// While a leader would serve a read without a message, a majority must neither vote nor
    /// campaign, even if these nodes restart now. The leader's process may be paused until the read
    /// arrives, and its current write may end before any timer fires.
    pub(super) fn check_lease(&mut self, id: NodeId) {
        let leader = self.raft(id).filter(|_| self.leads(id));
        let Some((leader, lease)) = leader.and_then(|raft| Some((raft, raft.settings().lease?)))
        else {
            return;
        };
        let node = self.machines[&id].node.as_ref();
        let write = node.and_then(RunningNode::current_write);
        let serves = |then: &Time| {
            let mut copy = leader.clone();
            let read = copy.read(self.machines[&id].input(*then));
            if let Some(write) = write {
                copy.written(write);
            }
            copy.take_reads()
                .iter()
                .any(|answer| Ok(answer.id) == read && answer.index.is_some())
        };
        let now = self.now();
        let times = [20, 15, 8, 0].map(|sixteenths| now + lease * sixteenths / 16);
        let Some(then) = times.into_iter().find(serves) else {
            return;
        };
        let is_bound =
            |other: &NodeId| *other == id || self.machines[other].keeps_promise(now, then);
        let bound: BTreeSet<NodeId> = leader.members().voters().filter(is_bound).collect();
        assert!(
            leader.members().are_majority(&bound),
            "a read could be stale: the lease of {id} lasts another {:?}, and only {bound:?} keep \
             their promise that long, also after a restart (dissertation, 6.4.1)",
            then.since(now)
        );
        self.context.reaches(Reached::Lease, bound.len() > 1);
    }

    /// A request for a registered folder has no effect on an empty one.
    fn check_wrong_folder(&mut self, message: Message) {
        let names_folder =
            matches!(&message.body, Body::Addressed { to, .. } if to.folder.is_some());
        let Some(machine) = self.machines.get(&message.to) else {
            return;
        };
        let registered = self.raft(message.from).and_then(Raft::registry).is_some()
            && machine.disk.inspect(|stored| stored.identity.is_some());
        if !(names_folder || (self.context.checks.is_calm && registered)) {
            return;
        }
        let identity = Identity {
            folder: StorageId(u64::MAX),
            registry: None,
        };
        let empty = Stored::default().with_identity(Some(identity));
        let (at, name) = (machine.input(self.now()), message.body.name());
        let mut other = Raft::new(at, machine.settings.clone(), empty);
        other.receive(at, message);
        assert!(
            other.term() == Term(0),
            "{} would accept {name} after the loss of its folder",
            machine.id
        );
        self.context.reaches(Reached::WrongFolder, true);
    }

    /// A message of another cluster changes nothing in a node that knows its own cluster.
    pub(super) fn receive_foreign(&mut self, message: Message) {
        let knows = |stored: &Stored| {
            stored
                .identity
                .as_ref()
                .is_some_and(|identity| identity.registry.is_some())
        };
        let machine = self.machines.get_mut(&message.to);
        let Some(machine) = machine.filter(|machine| machine.disk.inspect(knows)) else {
            return;
        };
        self.context.checks.has_foreign_nodes = true;

        let introduces = matches!(message.body, Body::Introduction(_));
        let replies = is_reply(message.body.inner());
        let runs = machine.node.is_some();
        self.context
            .reaches(Reached::ForeignReply, runs && replies && !introduces);
        self.context
            .reaches(Reached::ForeignRequest, runs && !replies);
        machine.call(&mut self.context, |node, now| {
            let before = node.raft.clone();
            node.receive(now, message.clone());
            enforce(check_foreign_message(&before, &node.raft, &message));
        });
    }
}

impl Machine {
    /// An input at this virtual time, with the shortest election timeout.
    fn input(&self, time: Time) -> StepContext {
        StepContext {
            now: self.clock(time),
            random: 0,
        }
    }

    /// Whether the node neither votes nor campaigns until `then`, with and without a restart `now`.
    fn keeps_promise(&self, now: Time, then: Time) -> bool {
        let restarted = self.load(self.input(now), self.disk.inspect(Stored::clone), None);
        let running = self.node.as_ref().map(|node| node.shared.raft.clone());
        let at = self.input(then);
        running.into_iter().chain([restarted]).all(|mut raft| {
            let campaigns = raft.election_deadline().is_some_and(|due| due <= at.now);
            let (from, to, term) = (NodeId(u64::MAX), self.id, Term(raft.term().0 + 2));
            let last = Position {
                term: Term(term.0 - 1),
                // A joining node would refuse a short log even without a promise.
                index: raft.log().last().index + 1,
            };
            let request = Body::RequestVote {
                last,
                handed_over: false,
            };
            // Another message may bring the term before the request does.
            for request in [request.clone(), Body::PreVote { attempt: 0, last }, request] {
                let body = Body::Addressed {
                    to: ExpectedIdentity {
                        cluster: raft.registry().map(|registry| registry.cluster),
                        folder: raft.folder(),
                    },
                    request: Box::new(request),
                };
                raft.receive(
                    at,
                    Message {
                        from,
                        to,
                        term,
                        body,
                    },
                );
            }
            !campaigns && raft.hard_state().voted_for != Some(from)
        })
    }
}
