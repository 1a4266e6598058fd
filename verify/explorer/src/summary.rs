//! Wraps node states and messages with precomputed values that the search reads often.

use biglock::Message;
use biglock::raft::{AppendResult, Body, Entry, NodeId, RoleKind, Term, Verdict, VoteResult};

use super::Order;
use super::canonical_name::{self, FIRST_NODE};
use super::event::Event;
use super::invariants;
use super::machine::{self, Machine};

/// A node's state, with precomputed values that the search reads often.
pub struct NodeSummary {
    /// The node's full state.
    pub machine: Machine,
    /// Whether the node is a leader.
    pub leads: bool,
    /// The node's current term.
    pub term: Term,
    /// The node's commit index.
    pub commit: u64,
    /// The index just before the first entry of the node's in-memory log.
    pub gone: u64,
    /// The term and hash of each entry in the node's log.
    pub entries: Vec<(Term, u64)>,
    /// Whether the node is a candidate that can no longer win. Used to detect split votes.
    pub lost: bool,
    /// The node's role.
    pub role: RoleKind,
    /// The term on the node's disk.
    pub durable: Term,
    /// Whether the node's election timer is running.
    pub campaigns: bool,
    /// Whether the election timer is running, and firing it would change the node's state.
    pub may_campaign: bool,
    /// Whether a disk write is in progress.
    pub writes: bool,
    /// Whether the node has enough votes to win its current election or pre-vote.
    pub has_won: bool,
    /// Whether the node could take a snapshot.
    pub could_snapshot: bool,
    /// Whether the node has read requests that can be retried.
    pub retries: bool,
    /// Whether the node's failure detector is scheduled to check if the leader's process has
    /// exited.
    pub asks_for_leader: bool,
    /// Whether the node is transferring its leadership.
    pub transfers: bool,
    /// How many heartbeat rounds the node has sent as leader of the current term.
    pub beats: u8,
}

/// A message, with precomputed values that the search reads often.
pub struct MessageSummary {
    /// The message.
    pub message: Message,
    /// The index of the receiving node.
    pub to: usize,
    /// Whether this is a vote or pre-vote request. The effect of such a request depends on how
    /// recently the receiver heard from a leader.
    pub asks_for_vote: bool,
    /// Whether this is a ReadIndex request, which the network delivers at most once. Each arrival
    /// starts a heartbeat round, so duplicates would make the state space infinite.
    pub asks_to_read: bool,
    /// The candidate for which the sender has voted, if the message grants or requests a vote.
    pub vote: Option<NodeId>,
    /// For a reply, the role that the requesting node had when it sent the request.
    pub answers: Option<RoleKind>,
    /// Whether the message refuses a vote, or tells a leader that its term is stale.
    pub refuses: bool,
}

/// The term and the hash of an entry.
pub(super) fn fingerprint(entry: &Entry) -> (Term, u64) {
    let names = canonical_name::names(entry, &[canonical_name::IDENTITY]);
    (entry.term, names[0] as u64)
}

impl NodeSummary {
    /// The event that completes the node's next pending write, vote count or background job.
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
            // A pre-candidate need not campaign again. In the explorer, a repeated pre-vote sends
            // the same requests as the first, so it would change nothing.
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

    /// Whether the message will never be delivered again, and can be removed from the network.
    ///
    /// The rule depends on the kind of message:
    /// - A request is removed once the receiver has a newer term on disk, unless `Order::noise` is
    ///   set.
    /// - A reply is removed once the receiver has changed its term or role since the request,
    ///   because the receiver should then ignore the reply.
    /// - `Order::late_answers` keeps such replies, to test that they really are ignored. With that
    ///   option, a refusal is kept only if `Order::noise` is set too.
    pub fn is_dead(&self, receiver: &NodeSummary, order: &Order) -> bool {
        let term = self.message.term;
        let passed = term < receiver.durable;
        match self.answers {
            Some(_) if order.late_answers => self.refuses && !order.noise,
            Some(asked_as) => {
                passed || term == receiver.durable.min(receiver.term) && receiver.role != asked_as
            }
            // A node can use a ReadIndex reply in any role, so only a newer term makes the reply
            // obsolete.
            None if matches!(self.message.body.inner(), Body::ReadIndexReply { .. }) => {
                passed && !order.late_answers
            }
            None => passed && !order.noise && !self.registers(receiver),
        }
    }

    /// Whether this message is a refusal or has a stale term. The search delivers such messages
    /// only if `Order::noise` is set.
    ///
    /// Two kinds of message never count as stale: an `Introduction` that the receiver can use (it
    /// has no real term), and any reply when `Order::late_answers` is set.
    pub fn is_noise(&self, receiver: &NodeSummary, order: &Order) -> bool {
        let late = order.late_answers && self.answers.is_some();
        self.refuses || self.message.term < receiver.term && !late && !self.registers(receiver)
    }

    /// Whether this is an `Introduction` that the receiver can use to register the ID of the
    /// sender's data directory. Only nodes that run as in production track these IDs. An
    /// `Introduction` carries term 0, so it looks stale, but it must not be dropped.
    fn registers(&self, receiver: &NodeSummary) -> bool {
        matches!(self.message.body, Body::Introduction(_)) && receiver.machine.host().is_some()
    }
}
