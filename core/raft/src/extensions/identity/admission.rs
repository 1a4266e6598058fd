//! Each message names the cluster and the folder for which it is meant, and other nodes refuse it.
//!
//! A reply goes to the configured address of the node that asked. If that address is wrong, it
//! reaches the node with the same number in another cluster, where it must not count as a vote or
//! an acknowledgement. So a reply repeats the cluster in the [`ExpectedIdentity`] of its request.

use serde::{Deserialize, Serialize};

use super::{Identities, differ, remember};
use crate::extensions::upgrade::UpgradeMessage;
use crate::{Body, ClusterId, Message, NodeId, Raft, StepContext, StorageId, Term};

/// The cluster and the data directory that a request is meant for. A field that is `None` matches
/// anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ExpectedIdentity {
    /// The cluster of the sender.
    pub cluster: Option<ClusterId>,
    /// The data directory that the sender has on record for the receiver.
    pub folder: Option<StorageId>,
}

impl Raft {
    /// Adds the address to a message, if this node knows it. It does only after the receiver has
    /// answered a [question](crate::extensions::upgrade), so the receiver can decode the address.
    pub(in crate::extensions) fn address(&self, mut message: Message) -> Message {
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
        let registered = self.registry().and_then(|registry| registry.folder(to));
        ExpectedIdentity {
            cluster: self.ext.identities.named_cluster(),
            folder: registered.or(self.claimed_folder(to)),
        }
    }

    /// The address of a reply. It names no folder: this node may lag behind the entry that
    /// registers the receiver.
    fn reply_address(&self, to: NodeId) -> ExpectedIdentity {
        let asked = self.ext.identities.asked.get(&to).copied();
        ExpectedIdentity {
            cluster: asked.or(self.ext.identities.cluster()),
            folder: None,
        }
    }

    /// Checks which node a message is meant for. Returns the message if this node handles it. This
    /// comes before anything else: not even the term of another cluster has a meaning here.
    pub(in crate::extensions) fn admit(
        &mut self,
        at: StepContext,
        mut message: Message,
    ) -> Option<Message> {
        let (from, is_reply) = (message.from, message.body.is_reply());
        let address = match message.body {
            Body::Introduction(theirs) => {
                self.on_introduction(at, from, theirs);
                return None;
            }
            ref body if body.is_identity_query() => {
                self.introduce(from, false);
                return None;
            }
            Body::Addressed { to, .. } => Some(to),
            _ => None,
        };
        match (self.refuses_address(&message), address) {
            (true, None) if is_reply => message = self.check_release(message)?,
            (true, _) => {
                // Its heartbeats may name no entry, and then would pass.
                if let Some(cluster) = self.cluster_with_other_log(&message) {
                    self.ext.identities.foreign = Some(cluster);
                }
                self.introduce(from, true);
                return None;
            }
            (false, Some(_)) if is_reply => self.ext.upgrades.record_addressed_reply(from),
            (false, None) if is_reply => {}
            (false, _) => self.record_request(from, address.and_then(|to| to.cluster)),
        }
        // The sender fits: its request is for this node, or it accepts the requests of this node.
        self.ext.identities.introduced.remove(&from);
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
            _ if self.cluster_with_other_log(message).is_some() => true,
            Body::Addressed { to, .. } => !self.ext.identities.accepts(to),
            body => body.needs_address() && self.ext.identities.cluster().is_some(),
        }
    }

    /// The restored or recovered cluster of this request, if its leader has another entry in place
    /// of one that is committed here. A follower would accept that without a comparison.
    fn cluster_with_other_log(&self, message: &Message) -> Option<ClusterId> {
        let Body::Addressed { to, request } = &message.body else {
            return None;
        };
        let cluster = to.cluster.filter(|cluster| cluster.recovery().is_some())?;
        let contradicts = |index: u64, term: Term| match self.log.term_at(index) {
            _ if index > self.commit => false,
            Some(own) => term != own,
            None => term > self.log.before().term,
        };
        let differs = match &**request {
            Body::AppendEntries { prev, entries, .. } => {
                // A recovered log begins as the former one, so it may differ at any of the entries.
                let terms = entries.iter().map(|entry| entry.term);
                let mut all = (prev.index..=self.commit).zip([prev.term].into_iter().chain(terms));
                all.any(|(index, term)| contradicts(index, term))
            }
            Body::InstallSnapshot { chunk, .. } => contradicts(chunk.last.index, chunk.last.term),
            _ => false,
        };
        // A leader of an earlier term may have entries that were replaced.
        (differs && message.term >= self.term()).then_some(cluster)
    }

    /// Whether a reply is known to answer a request of this cluster.
    fn accepts_reply(&self, reply: &Message) -> bool {
        if let Body::Addressed { to, .. } = &reply.body {
            return to.cluster == self.ext.identities.named_cluster();
        }
        self.ext.identities.cluster().is_none() || self.is_earlier_release(reply.from)
    }

    /// Records the cluster that an accepted request names. A new member may not know it yet.
    fn record_request(&mut self, from: NodeId, cluster: Option<ClusterId>) {
        let other = cluster.filter(|_| cluster != self.ext.identities.cluster());
        let asked = &mut self.ext.identities.asked;
        match other {
            Some(cluster) => remember(asked, from, cluster),
            None => drop(asked.remove(&from)),
        }
    }
}

impl Identities {
    /// Whether a request with this address is meant for this node.
    fn accepts(&self, to: &ExpectedIdentity) -> bool {
        !differ(to.folder, self.folder) && !self.excludes(to.cluster)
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

    fn is_identity_query(&self) -> bool {
        UpgradeMessage::from_body(self) == Some(UpgradeMessage::IdentityQuery)
    }

    /// Whether this is a request that only a certain data folder may answer.
    fn needs_address(&self) -> bool {
        match self {
            Body::PreVote { .. }
            | Body::RequestVote { .. }
            | Body::AppendEntries { .. }
            | Body::InstallSnapshot { .. }
            | Body::TimeoutNow => true,
            Body::ReadIndex { .. } => !self.is_identity_query(),
            _ => false,
        }
    }
}
