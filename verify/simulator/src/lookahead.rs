//! Checks how a node would react to three events:
//!
//! - A vote request during a leader's lease. The request goes to a clone of the node.
//! - The loss of its data directory. A temporary node with empty storage stands in for the node.
//! - A message from another cluster.
//!
//! The first two checks are hypothetical, so they run even if the simulation never produces these
//! events.

use std::collections::BTreeSet;

use biglock::raft::{AppendResult, Body, ExpectedIdentity, Identity, Raft, StepContext, StorageId};
use biglock::{Message, NodeId, Position, Stored, Term, Time};
use biglock_spec::invariants::{check_foreign_message, enforce};

use super::goals::Reached;
use super::machine::{Machine, RunningNode};
use super::network::is_reply;
use super::{Context, Sim, altered};

/// Whether to run the lookahead checks after delivering this message. They are sampled: about 1 in
/// 32 for AppendEntries and their successful replies, and 1 in 3 for all other messages.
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
    /// Runs the lookahead checks on the node that has just received `message`.
    pub(super) fn look_ahead(&mut self, message: Message) {
        if let Some(receiver) = self.raft(message.to) {
            let (at, number) = (
                self.machines[&message.to].input(self.now()),
                self.context.number,
            );
            // Fuzz only occasionally, because each mutated message needs its own clone of the node.
            if number.is_multiple_of(7) {
                altered::check(receiver, at, &message, number);
                altered::check_earlier_reads(receiver, at);
            }
        }
        if is_reply(message.body.inner()) {
            self.check_lease(message.to)
        } else {
            self.check_wrong_dir(message)
        }
    }

    /// Checks the lease of a leader that has not yet committed an entry of its own term. This runs
    /// after every message, because the phase is so short that the sampled checks rarely hit it.
    pub(super) fn check_first_lease(&mut self, id: NodeId) {
        let is_new = |raft: &Raft| raft.log().term_at(raft.commit()) != Some(raft.term());
        if self.context.checks.looks_ahead && self.raft(id).is_some_and(is_new) {
            self.check_lease(id);
        }
    }

    /// Checks that a leader's lease is safe. For as long as the leader would serve a read without
    /// contacting its followers, a majority must neither vote nor campaign, even if those nodes
    /// restart now.
    ///
    /// The check tries reads at several future times on a clone of the leader, without running its
    /// timers. This models a process that is paused until the read arrives, and whose pending write
    /// then completes before any timer fires.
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

    /// Checks that the receiver would reject this request if it had lost its data directory and
    /// restarted with an empty one. Applies only once the sender should know the original
    /// directory's ID.
    fn check_wrong_dir(&mut self, message: Message) {
        let names_dir = matches!(&message.body, Body::Addressed { to, .. } if to.folder.is_some());
        let Some(machine) = self.machines.get(&message.to) else {
            return;
        };
        let registered = self.raft(message.from).and_then(Raft::registry).is_some()
            && machine.disk.inspect(|stored| stored.identity.is_some());
        if !(names_dir || (self.context.checks.is_calm && registered)) {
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
            "{} would accept {name} after the loss of its directory",
            machine.id
        );
        self.context.reaches(Reached::WrongDirectory, true);
    }

    /// Delivers a message from another cluster, and checks that it does not affect the receiver.
    /// Skips a receiver that has not stored its own cluster ID yet.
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
    /// The `StepContext` for a protocol step at the virtual time `time`. Its random value is zero,
    /// which selects the minimum election timeout.
    fn input(&self, time: Time) -> StepContext {
        StepContext {
            now: self.clock(time),
            random: 0,
        }
    }

    /// Whether the node keeps its lease promise, not to vote or campaign, until the time `then`.
    /// Checks two cases: the node keeps running, or it restarts at `now`.
    fn keeps_promise(&self, now: Time, then: Time) -> bool {
        let restarted = self.load(self.input(now), self.disk.inspect(Stored::clone), None);
        let running = self.node.as_ref().map(|node| node.shared.raft.clone());
        let at = self.input(then);
        running.into_iter().chain([restarted]).all(|mut raft| {
            let campaigns = raft.election_deadline().is_some_and(|due| due <= at.now);
            let (from, to, term) = (NodeId(u64::MAX), self.id, Term(raft.term().0 + 2));
            let last = Position {
                term: Term(term.0 - 1),
                // Claim a longer log, so that only the lease promise can cause a refusal. A joining
                // node would refuse a candidate with a short log anyway.
                index: raft.log().last().index + 1,
            };
            let request = Body::RequestVote {
                last,
                handed_over: false,
            };
            // Request the vote again after a pre-vote, because the promise must also hold if an
            // earlier message has already told the node about the new term.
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
