//! Replies of release 0.1.0, which have no address.
//!
//! A reply without an address comes from another cluster, or from a member of an earlier release.
//! A node that knows its cluster holds such a reply back, and sends the member a *probe*: a
//! pre-vote of term 0, which every release refuses without a change of its state. The refusal
//! repeats the number of the attempt, which is that of the cluster. Only if this refusal has no
//! address either, the member's replies count without one, until the term ends.

use crate::identity::state::remember;
use crate::{Body, Message, NodeId, Position, Raft, Term};

impl Raft {
    /// Whether a probe of this term showed that this node runs an earlier release.
    pub(crate) fn is_earlier_release(&self, id: NodeId) -> bool {
        self.upgrades.earlier_release.get(&id) == Some(&self.term())
    }

    /// Holds a reply without an address back and sends a probe. If it is the answer to a probe,
    /// returns the reply that was held back.
    pub(crate) fn probe_release(&mut self, reply: Message) -> Option<Message> {
        let (from, term, attempt) = (reply.from, self.term(), self.identities.cluster()?.0);
        let upgrades = &mut self.upgrades;
        if matches!(reply.body, Body::PreVoteReply { attempt: of, .. } if of == attempt) {
            remember(&mut upgrades.earlier_release, from, term);
            let held = upgrades.held.remove(&from);
            return held.filter(|held| self.contradiction(held).is_none());
        }
        remember(&mut upgrades.held, from, reply);
        let last = Position::default();
        self.send(from, Body::PreVote { attempt, last });
        self.durability.outbox.back_mut()?.message.term = Term(0);
        None
    }
}
