//! Clusters whose members run different releases. Operators upgrade a cluster node by node, so a
//! leader uses a feature only after it knows that every member has it.
//!
//! | feature | in force when | file |
//! |---|---|---|
//! | later rules of the state | the entry with their version is applied | `state_version.rs` |
//! | long messages | the same | `long_messages.rs` |
//! | the registry | all members have named their folders | `identity/registration.rs` |
//! | addressed replies | per member, unless a release check shows release 0.1.0 | this one |
//!
//! A reply without an address comes from another cluster, or from a member of an earlier release. A
//! node that knows its cluster holds such a reply back, and sends the member a release check. Only
//! if the answer has no address either, the member's replies count without one, until the term
//! ends.

pub(crate) mod long_messages;
pub(crate) mod state_version;

use std::collections::BTreeMap;

use super::identity::remember;
use crate::{Body, LongMessages, Message, NodeId, Position, Raft, Term};

/// A question of a leader about the release of a member, or an answer.
///
/// Release 0.1.0 cannot decode a message of a new kind. So a question is sent as a read index
/// request whose number no read has. A node that does not know the question answers as to every
/// such request of a leader, without an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UpgradeMessage {
    /// Asks for the latest [`StateVersion`](crate::StateVersion) that the receiver knows.
    VersionQuery,
    /// That version. `None` from release 0.1.0.
    VersionReply(Option<u64>),
    /// Asks the receiver for an [`Introduction`](crate::Introduction).
    IdentityQuery,
}

impl UpgradeMessage {
    const VERSION: u64 = u64::MAX;
    const IDENTITY: u64 = u64::MAX - 1;

    pub(super) fn from_body(body: &Body) -> Option<UpgradeMessage> {
        match *body {
            Body::ReadIndex { read } if read == Self::VERSION => Some(Self::VersionQuery),
            Body::ReadIndex { read } if read == Self::IDENTITY => Some(Self::IdentityQuery),
            Body::ReadIndexReply { read, index } if read == Self::VERSION => {
                Some(Self::VersionReply(index))
            }
            _ => None,
        }
    }

    pub(super) fn into_body(self) -> Body {
        let read = match self {
            Self::VersionQuery | Self::VersionReply(_) => Self::VERSION,
            Self::IdentityQuery => Self::IDENTITY,
        };
        match self {
            Self::VersionQuery | Self::IdentityQuery => Body::ReadIndex { read },
            Self::VersionReply(index) => Body::ReadIndexReply { read, index },
        }
    }
}

/// The state of a node in a cluster whose members may run different releases.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct Upgrades {
    /// The latest reply without an address of each node that has not answered its release check.
    held: BTreeMap<NodeId, Message>,
    /// The nodes of an earlier release, and the term in which a release check showed that.
    earlier_release: BTreeMap<NodeId, Term>,
    /// The limits of the transport for messages that release 0.1.0 could not receive.
    long_messages: Option<LongMessages>,
}

impl Upgrades {
    /// Records that this node addresses its replies, so it runs no earlier release.
    pub(super) fn record_addressed_reply(&mut self, from: NodeId) {
        self.held.remove(&from);
        self.earlier_release.remove(&from);
    }
}

impl Raft {
    /// Sends a message to a node that may belong to another cluster. It has term 0, because such a
    /// node must not adopt a term of this one.
    pub(super) fn send_termless(&mut self, to: NodeId, body: Body) {
        self.send_in_term(to, Term(0), body);
    }

    /// Whether a release check of this term showed that this node runs an earlier release.
    pub(super) fn is_earlier_release(&self, id: NodeId) -> bool {
        self.ext.upgrades.earlier_release.get(&id) == Some(&self.term())
    }

    /// Holds a reply without an address back and sends a release check. If it is the answer to a
    /// release check, returns the reply that was held back.
    pub(super) fn check_release(&mut self, reply: Message) -> Option<Message> {
        let (from, term) = (reply.from, self.term());
        let cluster = self.ext.identities.cluster()?;
        let upgrades = &mut self.ext.upgrades;
        if matches!(reply.body, Body::PreVoteReply { attempt, .. } if attempt == cluster.0) {
            remember(&mut upgrades.earlier_release, from, term);
            let held = upgrades.held.remove(&from);
            return held.filter(|held| self.contradiction(held).is_none());
        }
        remember(&mut upgrades.held, from, reply);
        // The release check is a pre-vote, which every release refuses without a change of its
        // state. The refusal repeats the number of the attempt, which is that of this cluster.
        let (attempt, last) = (cluster.0, Position::default());
        self.send_termless(from, Body::PreVote { attempt, last });
        None
    }
}
