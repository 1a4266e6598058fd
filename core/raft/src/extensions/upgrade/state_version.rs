//! The version of the rules by which the replicated state changes. A leader asks all members, and
//! raises it when all of them know the latest.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::UpgradeMessage;
use crate::{NodeId, Payload, Raft, Role, StepContext};

/// A member that is asked this often and does not answer is down.
const MAX_ASKED: u8 = 10;

/// The version of the rules by which log entries change the replicated state.
///
/// All nodes must get the same state from the same entries. A release may improve a rule, but the
/// nodes of a cluster are upgraded one by one, and each of them may apply old entries again after
/// its restart. If the release decided which rule applies, the states of the nodes would differ. So
/// the version of the rules is part of the replicated state, and **an entry raises it**:
///
/// 1. The state begins with [`StateVersion::FIRST`], the rules of release 0.1.0.
/// 2. When a newer rule could soon matter, the leader asks all members which version they support.
///    Release 0.1.0 replies without a version.
/// 3. When all members support the new version, the leader appends [`Payload::StateVersion`]. From
///    that entry on, every node applies the later rules. Snapshots contain the version.
///
/// So during a rolling upgrade all nodes apply the earlier rules. If a node of an earlier release
/// joins later, it accepts neither that entry nor a snapshot after it. It falls behind or stops,
/// but its state never diverges.
///
/// # How the protocol grows
///
/// [`Body`] and [`Payload`] never gain variants. A new variant would break every exhaustive `match`
/// in a storage or transport, and older releases could not decode it. Instead, a new feature takes
/// the next state version, which extends the meaning of existing variants. For example, it may
/// define a new command or snapshot layout, a limit, or a query from the leader to its followers.
///
/// Such a query is a [`Body::ReadIndex`] with a reserved ID, higher than any real read reaches. The
/// version query uses `u64::MAX`. A follower that does not understand a query sends a
/// [`Body::ReadIndexReply`] without an index. Storages and transports need no changes, because they
/// only pass on the existing variants.
///
/// [`Payload::StateVersion`]: crate::Payload::StateVersion
/// [`Body`]: crate::Body
/// [`Payload`]: crate::Payload
/// [`Body::ReadIndex`]: crate::Body::ReadIndex
/// [`Body::ReadIndexReply`]: crate::Body::ReadIndexReply
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StateVersion(pub u8);

impl StateVersion {
    /// The rules of release 0.1.0. When the cached replies exceed their size limit, the least
    /// recently used session is evicted.
    pub const FIRST: StateVersion = StateVersion(1);
    /// All members receive [long messages](crate::LongMessages). Version 2 has another rule:
    /// if the replies of the sessions exceed their limit, the session with the largest replies
    /// ends.
    pub(super) const LONG_MESSAGES: StateVersion = StateVersion(3);
    /// Snapshots contain the [identity](crate::Registry) of the cluster.
    #[doc(hidden)]
    pub const REGISTRY: StateVersion = StateVersion(4);
    /// The latest version that this release knows.
    pub const LATEST: StateVersion = StateVersion::REGISTRY;
}

impl Default for StateVersion {
    fn default() -> StateVersion {
        StateVersion::LATEST
    }
}

/// How far a leader is with raising the version.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(in crate::extensions) struct Negotiation {
    /// The nodes that know the latest version.
    ready: BTreeSet<NodeId>,
    /// Whether a member has answered that it does not know it.
    refused: bool,
    /// How often the members were asked, up to [`MAX_ASKED`].
    asked: u8,
    /// Whether the entry is in the log.
    proposed: bool,
}

impl Negotiation {
    /// Records that the members are asked once more.
    fn count_question(&mut self) {
        self.asked = MAX_ASKED.min(self.asked + 1);
    }

    /// Whether the version stays for now, because a member does not know it or is down.
    pub(super) fn is_stalled(&self) -> bool {
        !self.proposed && (self.refused || self.asked >= MAX_ASKED)
    }
}

impl Raft {
    /// The members from which this leader awaits their version.
    fn members_of_unknown_version(&self) -> Vec<NodeId> {
        let leading = self.role.leading();
        let negotiation = leading.and_then(|leading| leading.ext.upgrade.as_ref());
        let open = negotiation.filter(|negotiation| !negotiation.proposed);
        let awaited = |id: &NodeId| open.is_some_and(|open| !open.ready.contains(id));
        self.peers().filter(awaited).collect()
    }

    /// Repeats the open questions at a heartbeat. Also repeats the entry with the version if that
    /// was refused, as it is during a leadership transfer.
    pub(in crate::extensions) fn negotiate(&mut self, at: StepContext) {
        if let Some(negotiation) = self.negotiation() {
            negotiation.count_question();
            self.raise_state_version(at);
        }
        for id in self.members_of_unknown_version() {
            self.send(id, UpgradeMessage::VersionQuery.into_body());
        }
    }

    /// Raises the version of the replicated state to the latest, if this node leads and all members
    /// know it. Otherwise the next heartbeats ask them. Call it again after more entries were
    /// applied, as long as the state wants later rules.
    #[doc(hidden)]
    pub fn raise_state_version(&mut self, at: StepContext) {
        if let Role::Leader(leading) = &mut self.role
            && !leading.ext.upgrade.get_or_insert_default().proposed
            && self.members_of_unknown_version().is_empty()
        {
            let latest = Payload::StateVersion(StateVersion::LATEST);
            let proposed = self.propose(at, latest).is_ok();
            if let Some(negotiation) = self.negotiation() {
                negotiation.proposed = proposed;
            }
        }
    }

    /// Sends another node the latest version that this one knows.
    pub(in crate::extensions) fn answer_version(&mut self, to: NodeId) {
        let latest = Some(StateVersion::LATEST.0.into());
        self.send(to, UpgradeMessage::VersionReply(latest).into_body());
    }

    /// Counts the answer to the question for the version. The last answer raises it.
    pub(in crate::extensions) fn on_version_reply(
        &mut self,
        at: StepContext,
        from: NodeId,
        known: Option<u64>,
    ) {
        let Some(negotiation) = self.negotiation() else {
            return;
        };
        if known < Some(StateVersion::LATEST.0.into()) {
            negotiation.refused = true;
            return;
        }
        negotiation.ready.insert(from);
        self.raise_state_version(at);
    }

    fn negotiation(&mut self) -> Option<&mut Negotiation> {
        self.role.leading_mut()?.ext.upgrade.as_mut()
    }
}
