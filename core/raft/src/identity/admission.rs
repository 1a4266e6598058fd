//! Each message names the cluster and the folder for which it is meant, and other nodes refuse it.
//!
//! A reply goes to the configured address of the node that asked. If that address is wrong, it
//! reaches the node with the same number in another cluster, where it must not count as a vote or
//! an acknowledgement. So a reply repeats the cluster in the [`ExpectedIdentity`] of its request.

use super::state::remember;
use crate::upgrade::state::IDENTITY;
use crate::{Body, ClusterId, ExpectedIdentity, Message, NodeId, Raft, StepContext};

impl Raft {
    /// Adds the address to a message, if this node knows it. It does only after the receiver has
    /// answered a [question](crate::upgrade), so the receiver can decode the address.
    pub(crate) fn address(&self, mut message: Message) -> Message {
        let to = match &message.body {
            body if body.is_reply() => self.reply_address(message.to),
            body if body.needs_address() => self.request_address(message.to),
            _ => return message,
        };
        if to.cluster.is_some() || to.folder.is_some() {
            let request = Box::new(message.body);
            message.body = Body::Addressed { to, request };
        }
        message
    }

    fn request_address(&self, to: NodeId) -> ExpectedIdentity {
        let registry = self.identities.registry();
        let registered = registry.and_then(|registry| registry.folder(to));
        ExpectedIdentity {
            cluster: self.identities.named_cluster(),
            folder: registered.or(self.told_folder(to)),
        }
    }

    /// The address of a reply. It names no folder: this node may lag behind the entry that
    /// registers the receiver.
    fn reply_address(&self, to: NodeId) -> ExpectedIdentity {
        let asked = self.identities.asked.get(&to).copied();
        ExpectedIdentity {
            cluster: asked.or(self.identities.cluster()),
            folder: None,
        }
    }

    /// Checks which node a message is meant for. Returns the message if this node handles it. This
    /// comes before anything else: not even the term of another cluster has a meaning here.
    pub(crate) fn admit(&mut self, at: StepContext, mut message: Message) -> Option<Message> {
        let (from, is_reply) = (message.from, message.body.is_reply());
        let address = match message.body {
            Body::Introduction(its) => {
                self.on_introduction(at, from, its);
                return None;
            }
            Body::ReadIndex { read: IDENTITY } => {
                self.introduce(from, false);
                return None;
            }
            Body::Addressed { to, .. } => Some(to),
            _ => None,
        };
        match (self.refuses_address(&message), address) {
            (true, None) if is_reply => message = self.probe_release(message)?,
            (true, _) => {
                self.introduce(from, true);
                return None;
            }
            (false, Some(_)) if is_reply => self.upgrades.record_addressed_reply(from),
            (false, None) if is_reply => {}
            (false, _) => self.record_request(from, address.and_then(|to| to.cluster)),
        }
        // The sender fits: its request is for this node, or it accepts the requests of this node.
        self.identities.introduced.remove(&from);
        if self.may_have_mismatches() && self.leader() == Some(from) {
            self.forget_refuted_mismatches();
        }
        if let Body::Addressed { request, .. } = message.body {
            message.body = *request;
        }
        Some(message)
    }

    /// Whether this may be a message for another data folder.
    pub(crate) fn refuses_address(&self, message: &Message) -> bool {
        match &message.body {
            body if body.is_reply() => !self.accepts_reply(message),
            Body::Addressed { to, .. } => !self.identities.accepts(to),
            body => body.needs_address() && self.identities.cluster().is_some(),
        }
    }

    /// Whether a reply is known to answer a request of this cluster.
    fn accepts_reply(&self, reply: &Message) -> bool {
        if let Body::Addressed { to, .. } = &reply.body {
            return to.cluster == self.identities.named_cluster();
        }
        self.identities.cluster().is_none() || self.is_earlier_release(reply.from)
    }

    /// Records the cluster that an accepted request names. A new member may not know it yet.
    fn record_request(&mut self, from: NodeId, cluster: Option<ClusterId>) {
        let other = cluster.filter(|_| cluster != self.identities.cluster());
        let asked = &mut self.identities.asked;
        match other {
            Some(cluster) => remember(asked, from, cluster),
            None => drop(asked.remove(&from)),
        }
    }
}

impl Body {
    /// Whether this answers a request, with or without an address.
    fn is_reply(&self) -> bool {
        matches!(
            self.inner(),
            Body::PreVoteReply { .. }
                | Body::VoteReply { .. }
                | Body::AppendReply { .. }
                | Body::SnapshotReply { .. }
                | Body::ReadIndexReply { .. }
        )
    }

    /// Whether this is a request that only a certain data folder may answer.
    fn needs_address(&self) -> bool {
        match self {
            Body::PreVote { .. }
            | Body::RequestVote { .. }
            | Body::AppendEntries { .. }
            | Body::InstallSnapshot { .. }
            | Body::TimeoutNow => true,
            Body::ReadIndex { read } => *read != IDENTITY,
            _ => false,
        }
    }
}
