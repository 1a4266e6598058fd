//! Replies name the cluster whose request they answer.
//!
//! A reply goes to the configured address of the node that asked. If that address is wrong, it
//! reaches the node with the same number in another cluster, where it must not count as a vote or
//! an acknowledgement. So a reply repeats the cluster in the [`ExpectedIdentity`] of its request.
//!
//! A reply without an address comes from another cluster, or from a member of an earlier release.
//! A node that knows its cluster holds such a reply back, and sends the member a *probe*: a
//! pre-vote of term 0, which every release refuses without a change of its state. The refusal
//! repeats the number of the attempt, which is that of the cluster. Only if this refusal has no
//! address either, the member's replies count without one, until the term ends.

use std::collections::BTreeMap;

use super::{
    Body, ClusterId, ExpectedIdentity, MAX_MEMBERS, Message, NodeId, Position, Raft, Term,
};

/// What a node knows about the addresses of replies. Empty once all members know the cluster and
/// address their replies.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct ReplyAddresses {
    /// The cluster in the latest request of a node, unless it is the committed one.
    asked: BTreeMap<NodeId, ClusterId>,
    /// The latest reply without an address of each node that has not answered its probe.
    held: BTreeMap<NodeId, Message>,
    /// The nodes of an earlier release, and the term in which a probe showed that.
    earlier_release: BTreeMap<NodeId, Term>,
}

/// Inserts a value. Senders need not be members, so the size of the map is limited.
fn remember<T>(map: &mut BTreeMap<NodeId, T>, id: NodeId, value: T) {
    if map.len() >= 2 * MAX_MEMBERS {
        map.clear();
    }
    map.insert(id, value);
}

impl Raft {
    /// Records the cluster that an accepted request names. A new member may not know it yet.
    pub(super) fn record_request(&mut self, from: NodeId, cluster: Option<ClusterId>) {
        let other = cluster.filter(|_| cluster != self.identities.cluster());
        let asked = &mut self.identities.replies.asked;
        match other {
            Some(cluster) => remember(asked, from, cluster),
            None => drop(asked.remove(&from)),
        }
    }

    /// The address of a reply. It names no folder: this node may lag behind the entry that
    /// registers the receiver.
    pub(super) fn reply_address(&self, to: NodeId) -> ExpectedIdentity {
        let asked = self.identities.replies.asked.get(&to).copied();
        ExpectedIdentity {
            cluster: asked.or(self.identities.cluster()),
            folder: None,
        }
    }

    /// Whether a reply is known to answer a request of this cluster.
    pub(super) fn accepts_reply(&self, reply: &Message) -> bool {
        if let Body::Addressed { to, .. } = &reply.body {
            return to.cluster == self.registry().map(|registry| registry.cluster);
        }
        let earlier = self.identities.replies.earlier_release.get(&reply.from);
        self.identities.cluster().is_none() || earlier == Some(&self.term())
    }

    /// Checks the address of a reply. Returns the reply that this node handles now.
    pub(super) fn admit_reply(&mut self, mut reply: Message) -> Option<Message> {
        let (from, accepted) = (reply.from, self.accepts_reply(&reply));
        match reply.body {
            Body::Addressed { request, .. } if accepted => {
                self.identities.replies.held.remove(&from);
                self.identities.replies.earlier_release.remove(&from);
                reply.body = *request;
                Some(reply)
            }
            Body::Addressed { .. } => {
                self.introduce(from, true);
                None
            }
            _ if accepted => Some(reply),
            _ => self.probe_release(reply),
        }
    }

    /// Holds a reply without an address back and sends a probe. If it is the answer to a probe,
    /// returns the reply that was held back.
    fn probe_release(&mut self, reply: Message) -> Option<Message> {
        let (from, term, attempt) = (reply.from, self.term(), self.identities.cluster()?.0);
        let replies = &mut self.identities.replies;
        if matches!(reply.body, Body::PreVoteReply { attempt: of, .. } if of == attempt) {
            remember(&mut replies.earlier_release, from, term);
            let held = replies.held.remove(&from);
            return held.filter(|held| self.contradiction(held).is_none());
        }
        remember(&mut replies.held, from, reply);
        let last = Position::default();
        self.send(from, Body::PreVote { attempt, last });
        self.durability.outbox.back_mut()?.message.term = Term(0);
        None
    }
}
