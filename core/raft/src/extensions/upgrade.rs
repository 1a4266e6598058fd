//! Rolling upgrades. Operators upgrade a cluster one node at a time, so a leader uses a new feature
//! only once it knows that every member supports it.
//!
//! | feature | enabled when | file |
//! |---|---|---|
//! | new rules for applying entries | their state version is applied | `state_version.rs` |
//! | large messages | their state version is applied | `long_messages.rs` |
//! | data directory IDs | all members have reported theirs | `identity/registration.rs` |
//! | cluster IDs in replies | per member, unless it runs release 0.2.0 or older | this file |
//!
//! A reply without a cluster ID comes either from another cluster or from a member that runs an
//! older release. To tell which, a node that knows its own cluster ID holds the reply back and
//! sends the member a probe, called a *release check*. If the answer to the probe has no cluster ID
//! either, the member runs an older release, and its replies are accepted for the rest of the term.

pub(crate) mod long_messages;
pub(crate) mod state_version;

use std::collections::BTreeMap;

use super::identity::remember;
use crate::{Body, ClusterId, LongMessages, Message, NodeId, Position, Raft, Term};

/// A leader's query about a member's supported version or identity, or the reply to such a query.
///
/// Release 0.1.0 cannot decode new message types, so a query is encoded as a ReadIndex request with
/// a reserved read ID. A follower that does not understand the query treats it as an ordinary
/// ReadIndex request, and replies without an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UpgradeMessage {
    /// Asks for the latest [`StateVersion`](crate::StateVersion) that the receiver knows.
    VersionQuery,
    /// The latest state version that the sender supports. `None` if the sender runs release 0.1.0.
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
    /// Each peer's latest reply that lacked a cluster ID. The reply is held here until a probe
    /// shows that the peer runs an older release, and does not belong to another cluster.
    held: BTreeMap<NodeId, Message>,
    /// The peers known to run an older release, each with the term in which that was detected.
    earlier_release: BTreeMap<NodeId, Term>,
    /// The transport's size limits for large messages, which release 0.1.0 cannot receive.
    long_messages: Option<LongMessages>,
}

impl Upgrades {
    /// Records that a reply from `from` carried a cluster ID, so that peer is not on an older
    /// release.
    pub(super) fn record_addressed_reply(&mut self, from: NodeId) {
        self.held.remove(&from);
        self.earlier_release.remove(&from);
    }
}

impl Raft {
    /// Sends a message with term 0. Used when the receiver may belong to another cluster, and so
    /// must not adopt this cluster's term.
    pub(super) fn send_termless(&mut self, to: NodeId, body: Body) {
        self.send_in_term(to, Term(0), body);
    }

    /// Whether the peer `id` was found in this term to run an older release, whose replies carry no
    /// cluster ID.
    pub(super) fn is_earlier_release(&self, id: NodeId) -> bool {
        self.ext.upgrades.earlier_release.get(&id) == Some(&self.term())
    }

    /// Handles a reply that lacks a cluster ID, and so comes from either an older release or
    /// another cluster. To find out which, holds the reply back and probes the member of this
    /// cluster that has the sender's node ID.
    ///
    /// If the answer to the probe lacks a cluster ID too, that member runs an older release. When
    /// called with that answer, this function returns the original reply for processing.
    pub(super) fn check_release(&mut self, reply: Message) -> Option<Message> {
        let (from, term) = (reply.from, self.term());
        let cluster = self.ext.identities.cluster()?;
        let upgrades = &mut self.ext.upgrades;
        if answers_release_check(&reply, cluster) {
            remember(&mut upgrades.earlier_release, from, term);
            let held = upgrades.held.remove(&from);
            return held.filter(|held| self.contradiction(held).is_none());
        }
        remember(&mut upgrades.held, from, reply);
        // The probe is a pre-vote request with term 0, which every release refuses without changing
        // its state. Replies echo `attempt`, so set it to the cluster ID to recognise the answer.
        let (attempt, last) = (cluster.0, Position::default());
        self.send_termless(from, Body::PreVote { attempt, last });
        None
    }

    /// If `message` shows that its sender runs an older release, returns the reply that was held
    /// back for that sender.
    pub(super) fn reply_confirmed_by(&self, message: &Message) -> Option<&Message> {
        let cluster = self.ext.identities.cluster()?;
        let held = self.ext.upgrades.held.get(&message.from);
        held.filter(|_| answers_release_check(message, cluster))
    }
}

/// Whether `message` answers a release check from `cluster`, and has no cluster ID itself.
fn answers_release_check(message: &Message, cluster: ClusterId) -> bool {
    matches!(message.body, Body::PreVoteReply { attempt, .. } if attempt == cluster.0)
}
