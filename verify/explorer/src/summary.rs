//! Nodes and messages with the facts that the search reads most often, computed once.

use biglock::Message;
use biglock::raft::{AppendResult, Body, Entry, NodeId, RoleKind, Term, Verdict, VoteResult};

use super::Order;
use super::canonical_name::{self, FIRST_NODE};
use super::event::Event;
use super::invariants;
use super::machine::{self, Machine};

/// A node with frequently used facts.
pub struct NodeSummary {
    /// The node.
    pub machine: Machine,
    /// Whether it leads.
    pub leads: bool,
    /// Its term.
    pub term: Term,
    /// Its commit index.
    pub commit: u64,
    /// The index before the first entry of its log.
    pub gone: u64,
    /// Term and hash of each entry of its log.
    pub entries: Vec<(Term, u64)>,
    /// Whether it is a candidate that cannot win any more, for the goal "a split vote".
    pub lost: bool,
    /// Its role.
    pub role: RoleKind,
    /// The term on its disk.
    pub durable: Term,
    /// Whether its election timeout may pass.
    pub campaigns: bool,
    /// Whether a campaign would change anything.
    pub may_campaign: bool,
    /// Whether it is writing.
    pub writes: bool,
    /// Whether its election thread can become leader with the current votes.
    pub has_won: bool,
    /// Whether it could take a snapshot.
    pub could_snapshot: bool,
    /// Whether it has read requests that can be retried.
    pub retries: bool,
    /// Whether it would ask whether the process of its leader has ended.
    pub asks_for_leader: bool,
    /// Whether it is transferring its leadership.
    pub transfers: bool,
    /// How many heartbeats it has sent.
    pub beats: u8,
}

/// A message with frequently used facts.
pub struct MessageSummary {
    /// The message.
    pub message: Message,
    /// Its receiver.
    pub to: usize,
    /// Whether its effect depends on the time of the last message from a leader.
    pub asks_for_vote: bool,
    /// Whether it requests a read. Each arrival starts a heartbeat round, so duplicates would make
    /// the state space infinite.
    pub asks_to_read: bool,
    /// The candidate to which it grants a vote.
    pub vote: Option<NodeId>,
    /// For a reply: the role in which its receiver sent the request.
    pub answers: Option<RoleKind>,
    /// Whether it refuses a vote, or reports a newer term to a leader.
    pub refuses: bool,
}

/// The term and the hash of an entry.
pub(super) fn fingerprint(entry: &Entry) -> (Term, u64) {
    let names = canonical_name::names(entry, &[canonical_name::IDENTITY]);
    (entry.term, names[0] as u64)
}

impl NodeSummary {
    /// The event that ends its next piece of unfinished work.
    pub(super) fn unfinished(&self) -> Option<Event> {
        if self.writes {
            Some(Event::Written)
        } else if self.has_won {
            Some(Event::Count)
        } else {
            Some(self.machine.host()?.busy().next()?.event())
        }
    }

    pub(super) fn new(machine: Machine) -> NodeSummary {
        let raft = &machine.raft;
        let entries = raft.log().iter().map(|(_, entry)| fingerprint(entry));
        NodeSummary {
            leads: machine.leads(),
            term: raft.term(),
            commit: raft.commit(),
            gone: raft.log().before().index,
            entries: entries.collect(),
            lost: raft.role().kind() == RoleKind::Candidate
                && raft.standing() == Some(Verdict::Refused),
            role: raft.role().kind(),
            durable: machine.disk.hard_state.term,
            campaigns: raft.election_deadline().is_some(),
            // A repeated pre-vote changes nothing.
            may_campaign: raft.election_deadline().is_some()
                && raft.role().kind() != RoleKind::PreCandidate,
            writes: machine.write.is_some(),
            has_won: machine.has_won(),
            could_snapshot: machine.could_snapshot(),
            retries: !machine.leads() && raft.retry_due().is_some(),
            asks_for_leader: raft.process_check_due().is_some(),
            transfers: raft.transferring_to().is_some(),
            beats: machine.beats,
            machine,
        }
    }

    /// Term and hash of the entry at `index`, if the log has it.
    pub fn entry(&self, index: u64) -> Option<(Term, u64)> {
        let offset = index.checked_sub(self.gone + 1)?;
        self.entries.get(offset as usize).copied()
    }

    /// The index of the last entry.
    pub fn last(&self) -> u64 {
        self.gone + self.entries.len() as u64
    }
}

impl MessageSummary {
    pub(super) fn new(message: Message) -> MessageSummary {
        MessageSummary {
            to: (message.to.0 - FIRST_NODE) as usize,
            asks_for_vote: matches!(
                message.body.inner(),
                Body::PreVote { .. } | Body::RequestVote { .. }
            ),
            asks_to_read: matches!(message.body.inner(), Body::ReadIndex { .. }),
            vote: machine::vote(&message),
            answers: invariants::asked_as(&message),
            refuses: match *message.body.inner() {
                Body::PreVoteReply { answer, .. } | Body::VoteReply { answer } => {
                    answer != VoteResult::Granted
                }
                Body::AppendReply { answer, .. } => answer == AppendResult::Stale,
                _ => false,
            },
            message,
        }
    }

    /// Whether the message can never arrive any more. There are two cases. A reply is dead if its
    /// receiver has left the term or the role in which it sent the request: the rules ignore such a
    /// reply, and with `late_answers` it still arrives, to test that. Any other message of an old
    /// term is lost.
    pub fn is_dead(&self, receiver: &NodeSummary, order: &Order) -> bool {
        let term = self.message.term;
        let passed = term < receiver.durable;
        match self.answers {
            Some(_) if order.late_answers => self.refuses && !order.noise,
            Some(asked_as) => {
                passed || term == receiver.durable.min(receiver.term) && receiver.role != asked_as
            }
            // A reply to a read does not depend on the role of its receiver.
            None if matches!(self.message.body.inner(), Body::ReadIndexReply { .. }) => {
                passed && !order.late_answers
            }
            None => passed && !order.noise && !self.registers(receiver),
        }
    }

    /// Whether it can only inform its receiver of a newer term or of a refusal.
    pub fn is_noise(&self, receiver: &NodeSummary, order: &Order) -> bool {
        let late = order.late_answers && self.answers.is_some();
        self.refuses || self.message.term < receiver.term && !late && !self.registers(receiver)
    }

    /// Whether it is an introduction, which has no term, to a node that registers data folders.
    fn registers(&self, receiver: &NodeSummary) -> bool {
        matches!(self.message.body, Body::Introduction(_)) && receiver.machine.host().is_some()
    }
}
