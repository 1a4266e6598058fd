//! Checks that each message goes only to a node that may receive it.

use biglock::raft::{AppendResult, Body, Raft};
use biglock::{Message, Term};

use super::{Cluster, Refused, refused};

impl Cluster {
    /// Records that the node may send to its current members during its current term. A member that
    /// is removed during the term remains a valid recipient, because a message queued before the
    /// removal may be sent afterwards.
    pub(super) fn record_members(&mut self, raft: &Raft) {
        let (members, key) = (raft.members(), (raft.term(), raft.id()));
        let known = self.known_members.entry(key).or_default();
        for id in members.ids() {
            *known.entry(id).or_default() |= members.votes(id);
        }
    }

    /// Checks that the recipient may get this type of message, given the members that the sender
    /// knew during the message's term.
    pub(super) fn check_recipient(&self, message: &Message) -> Result<(), Refused> {
        let Message { from, to, term, .. } = *message;
        // Skip the check if the message has no term (term 0), or if the sender's view of the
        // membership is unknown. It is always unknown when checking trace files, because they list
        // only voters and omit learners.
        let known = self.known_members.get(&(term, from));
        let Some(members) = known.filter(|_| term > Term(0)) else {
            return Ok(());
        };
        let leader = self
            .elections
            .get(&term)
            .and_then(|election| election.leader);
        let (may_receive, rule) = match message.body.inner() {
            _ if to == from => (false, "no node sends to itself"),
            Body::PreVote { .. } | Body::RequestVote { .. } => (
                members.get(&to) == Some(&true),
                "only a voter is asked for its vote (dissertation, 4.2.1)",
            ),
            Body::TimeoutNow => (
                members.get(&to) == Some(&true),
                "only a voter is asked to campaign (dissertation, 3.10)",
            ),
            Body::AppendEntries { .. } | Body::InstallSnapshot { .. } => (
                members.contains_key(&to),
                "only a member gets the log (section 6)",
            ),
            Body::AppendReply {
                answer: AppendResult::Matched(_),
                ..
            } => (
                leader.is_none_or(|leader| leader == to),
                "only the leader of the term gets an acknowledgement (5.3)",
            ),
            _ => return Ok(()),
        };
        if may_receive {
            Ok(())
        } else {
            Err(refused(from, format!("sends {message}: {rule}")))
        }
    }
}
