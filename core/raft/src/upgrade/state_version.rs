//! The version of the rules by which the replicated state changes.

use serde::{Deserialize, Serialize};

/// A version of the rules of the replicated state.
///
/// All nodes must get the same state from the same entries. A release may improve a rule, but the
/// nodes of a cluster are upgraded one by one, and each of them may apply old entries again after
/// its restart. If the release decided which rule applies, the states of the nodes would differ. So
/// the version of the rules is part of the replicated state, and **an entry raises it**:
///
/// 1. The state begins with [`StateVersion::FIRST`], the rules of release 0.1.0.
/// 2. When a later rule could matter soon, the leader asks all members which version they know.
///    Release 0.1.0 answers that it knows none.
/// 3. When all members know it, the leader appends [`Payload::StateVersion`]. From that entry on,
///    every node applies the later rules. Snapshots contain the version.
///
/// So during a rolling upgrade all nodes apply the earlier rules. If a node of an earlier release
/// joins later, it accepts neither that entry nor a snapshot after it. It falls behind or stops,
/// but its state never differs.
///
/// # How the protocol grows
///
/// [`Body`] and [`Payload`] are closed. A further variant would break each `match` in a storage or
/// transport, and an earlier release could not decode it. A feature takes the next state version
/// instead, and that version gives existing variants their further meaning: a layout of the bytes
/// of a command or a snapshot, a limit, or a question.
///
/// A question is a [`Body::ReadIndex`] with one of the highest numbers, which reads never reach.
/// The one for the version has `u64::MAX`. A follower that does not know a question answers with
/// a [`Body::ReadIndexReply`] without an index. A storage or transport needs no change for any of
/// this: it passes the same variants on.
///
/// [`Payload::StateVersion`]: crate::Payload::StateVersion
/// [`Body`]: crate::Body
/// [`Payload`]: crate::Payload
/// [`Body::ReadIndex`]: crate::Body::ReadIndex
/// [`Body::ReadIndexReply`]: crate::Body::ReadIndexReply
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StateVersion(pub u8);

impl StateVersion {
    /// The rules of release 0.1.0. If the replies of the sessions exceed their limit, the session
    /// that was idle the longest ends.
    pub const FIRST: StateVersion = StateVersion(1);
    /// All members receive [long messages](crate::LongMessages). Version 2 has another rule:
    /// if the replies of the sessions exceed their limit, the session with the largest replies
    /// ends.
    pub(crate) const LONG_MESSAGES: StateVersion = StateVersion(3);
    /// Snapshots contain the [identity](crate::Registry) of the cluster.
    #[doc(hidden)]
    pub const REGISTRY: StateVersion = StateVersion(4);
    /// The latest version that this release knows.
    pub const LATEST: StateVersion = StateVersion::REGISTRY;

    /// Whether the idlest session ends if the replies exceed their limit, and not the largest.
    pub(crate) fn ends_idlest_session(self) -> bool {
        self == StateVersion::FIRST
    }
}

impl Default for StateVersion {
    fn default() -> StateVersion {
        StateVersion::LATEST
    }
}
