//! A node sends only what `Raft` has queued.
//!
//! One section fills and empties the queue, so the tests cannot read it. Instead, a message must
//! agree with the state that the node had in the term of that message. A message that combines the
//! values of two terms breaks this. A second copy of a queued message does not, and neither does a
//! refusal with a later term: both are harmless.

use biglock_raft::{AppendResult, Body, Log, Message, NodeId, Position, Raft, RoleKind};
use biglock_raft::{Term, VoteResult};

/// The node in each of its terms, in order.
#[derive(Default)]
pub(super) struct Queued(Vec<InTerm>);

/// What the sections of one term have left behind.
#[derive(Default)]
struct InTerm {
    term: Term,
    vote: Option<NodeId>,
    /// The end of the log with which the node has campaigned.
    candidacy: Option<Position>,
    /// Its latest log and commit index as the leader.
    leadership: Option<(Log, u64)>,
    /// The leader that it has followed, and the highest index of its log meanwhile.
    followed: Option<(NodeId, u64)>,
}

impl Queued {
    pub(super) fn learn(&mut self, raft: &Raft) {
        let (term, last) = (raft.term(), raft.log().last());
        if self.0.last().is_none_or(|it| it.term != term) {
            self.0.push(InTerm::default());
        }
        let facts = self.0.last_mut().expect("it has a term");
        (facts.term, facts.vote) = (term, raft.hard_state().voted_for);
        match (raft.role().kind(), &mut facts.leadership) {
            (RoleKind::Candidate, _) => facts.candidacy = Some(last),
            (RoleKind::Leader, Some((log, commit))) if log.last() == last => {
                *commit = raft.commit()
            }
            (RoleKind::Leader, leadership) => {
                *leadership = Some((raft.log().clone(), raft.commit()))
            }
            _ => {}
        }
        if let Some(leader) = raft.leader() {
            facts.followed = facts.followed.max(Some((leader, last.index)));
        }
    }

    pub(super) fn check(&self, thread: &str, id: NodeId, message: &Message) {
        let objection = match self.0.iter().find(|it| it.term == message.term) {
            _ if message.from != id => Some("is not the sender that the message names"),
            Some(facts) => facts.objection_to(message),
            None => Some("has never been in that term"),
        };
        if let Some(objection) = objection {
            panic!(
                "{thread} sends a message that `Raft` has not queued: {message}.\n\
                 The node {objection}. Send the result of `take_messages` unchanged:\n\
                 another section may see another term, role or log (rule 5)"
            );
        }
    }
}

impl InTerm {
    fn objection_to(&self, message: &Message) -> Option<&'static str> {
        let (agrees, objection) = match message.body.inner() {
            Body::RequestVote { last, .. } => match self.candidacy {
                Some(own) => (own == *last, "had another log as a candidate"),
                None => (false, "was no candidate in that term"),
            },
            Body::VoteReply {
                answer: VoteResult::Granted,
            } => (self.vote == Some(message.to), "has not given that vote"),
            Body::AppendEntries {
                prev,
                entries,
                commit,
                ..
            } => match &self.leadership {
                Some((_, own)) if commit > own => (false, "had a lower commit index as the leader"),
                Some((log, _)) => {
                    let mut entries = entries.iter().zip(prev.index + 1..);
                    let has_all = entries.all(|(entry, index)| log.get(index) == Some(entry));
                    (
                        log.contains(*prev) && has_all,
                        "had another log as the leader",
                    )
                }
                None => (false, "has not led that term"),
            },
            Body::AppendReply {
                answer: AppendResult::Matched(index),
                ..
            } => {
                let covers = |(leader, last)| leader == message.to && last >= *index;
                (
                    self.followed.is_some_and(covers),
                    "has not got those entries from that leader",
                )
            }
            _ => return None,
        };
        (!agrees).then_some(objection)
    }
}
