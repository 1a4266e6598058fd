//! Checks messages: their content must be durable (figure 2) and match the state of the sender.

use biglock::raft::{AppendResult, Body, VoteResult};
use biglock::{Members, Message, NodeId, Position, Term};

use super::{Cluster, Node, Refused, refused};

impl Cluster {
    /// Checks a message when it is sent, which may be some time after the critical section that
    /// created it. The caller must have passed all of the sender's earlier critical sections to
    /// [`step`](Cluster::step).
    ///
    /// `stored` is the term on the sender's disk. The caller must supply it, because a traced state
    /// does not show which term is on disk while a newer term or vote is waiting to be written.
    ///
    /// # Errors
    /// If the message reveals state that is not durable, or contradicts the sender's state.
    pub fn send(&self, message: &Message, stored: Term) -> Result<(), Refused> {
        let Message { from, to, term, .. } = *message;
        let Some(node) = self.nodes.get(&from) else {
            return Ok(());
        };
        self.check_recipient(message)?;
        let refuse = |why: String| Err(refused(from, why));
        // Accept a vote request that matches a campaign already recorded in `requests`. This must
        // come before the durability check below, because some candidates may request votes before
        // their new term is on disk (see `Step::timeout`).
        if let Body::RequestVote { last, .. } = message.body.inner()
            && self.requests.get(&(term, from)) == Some(last)
        {
            return Ok(());
        }
        // A node with an empty log may answer a pre-vote in the candidate's term without adopting
        // it. The answer promises nothing, and the candidate already has that term.
        if matches!(message.body.inner(), Body::PreVoteReply { .. })
            && node.log.last().index == 0
            && self.terms.contains(&term)
        {
            return Ok(());
        }
        if stored < term {
            return refuse(format!(
                "sends {message}, and its disk holds {stored}: a term must be durable before it is sent (figure 2)"
            ));
        }
        let vote = self.votes.get(&(term, from)).copied();
        match message.body.inner() {
            Body::RequestVote { .. } if vote != Some(from) => refuse(format!(
                "asks for votes in {term} without a durable vote for itself in it (5.2, figure 2)"
            )),
            Body::RequestVote { last, .. } => refuse(format!(
                "asks for votes in {term} with a log up to entry {} of {}, and began the election with another (5.4.1)",
                last.index, last.term
            )),
            Body::VoteReply {
                answer: VoteResult::Granted,
            } if vote != Some(to) => refuse(format!(
                "grants {to} a vote in {term} that is not durable: after a crash it could vote again (5.2, figure 2)"
            )),
            Body::AppendEntries { prev, entries, .. } => {
                let terms = entries.iter().map(|entry| entry.term);
                let terms = [prev.term].into_iter().chain(terms);
                let entries = (prev.index..).zip(terms);
                self.send_entries(
                    from,
                    term,
                    entries.map(|(index, term)| Position { term, index }),
                )
            }
            Body::InstallSnapshot { chunk, .. } => {
                self.send_entries(from, term, [chunk.last].into_iter())?;
                match &chunk.head {
                    Some(head) => self.check_snapshot(from, head.last, &head.members),
                    None => Ok(()),
                }
            }
            Body::AppendReply {
                answer: AppendResult::Matched(index),
                ..
            } if *index > self.matches(from, node, term) => refuse(format!(
                "acknowledges the log of the leader of {term} up to entry {index}, and its disk equals that log up to entry {} (5.3, figure 2)",
                self.matches(from, node, term)
            )),
            Body::AppendReply { beat, .. } | Body::SnapshotReply { beat, .. }
                if node.forgets_promises && beat.grants_lease() =>
            {
                refuse(format!(
                    "sends {message}: a node that forgets its promise in a restart grants no lease"
                ))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a snapshot contains the voters as of its last entry (section 7).
    /// [`Reference`](super::Reference) checks the snapshot's state machine data.
    ///
    /// # Errors
    /// If the snapshot's voters differ from those in the committed log.
    pub fn check_snapshot(
        &self,
        id: NodeId,
        last: Position,
        members: &Members,
    ) -> Result<(), Refused> {
        match self.voters_at(last) {
            Some(voters) if !members.voters().eq(voters.iter().copied()) => {
                let why = format!(
                    "has a snapshot up to entry {} that names other members than the log did (section 7)",
                    last.index
                );
                Err(refused(id, why))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the sender was elected in `term`, and sends only entries from its own log
    /// (§5.3).
    fn send_entries(
        &self,
        from: NodeId,
        term: Term,
        mut entries: impl Iterator<Item = Position>,
    ) -> Result<(), Refused> {
        let election = self.elections.get(&term);
        let Some(election) = election.filter(|election| election.leader == Some(from)) else {
            let why = format!("sends entries as the leader of {term}, which it never led (5.2)");
            return Err(refused(from, why));
        };
        match entries.find(|at| !election.log.has(*at)) {
            Some(Position { term: of, index }) => {
                let why = format!(
                    "leads {term} and sends entry {index} of {of}, which is not in its log (5.3)"
                );
                Err(refused(from, why))
            }
            None => Ok(()),
        }
    }

    /// The highest index that the node may acknowledge in `term`: how far its durable log matched
    /// the leader's log during that term.
    fn matches(&self, id: NodeId, node: &Node, term: Term) -> u64 {
        let before = self.acked.get(&(term, id)).copied().unwrap_or(0);
        if node.term == term {
            before.max(self.matches_now(node))
        } else {
            before
        }
    }

    /// The index up to which the node's durable log matches the log of its current term's leader.
    /// It never decreases within a term, because a follower removes only conflicting entries.
    pub(super) fn matches_now(&self, node: &Node) -> u64 {
        let Some(election) = self.elections.get(&node.term) else {
            return 0;
        };
        let equal = election.log.differs_at(&node.log) - 1;
        equal.min(node.log_durable).min(election.log.last().index)
    }
}
