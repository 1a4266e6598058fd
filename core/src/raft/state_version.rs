//! The version of the rules by which the replicated state changes.
//!
//! All nodes must get the same state from the same entries. A release may improve a rule, but the
//! nodes of a cluster are upgraded one by one, and each of them may apply old entries again after
//! its restart. If the release decided which rule applies, the states of the nodes would differ. So
//! the version of the rules is part of the replicated state, and **an entry raises it**:
//!
//! 1. The state begins with [`StateVersion::FIRST`], the rules of release 0.1.0.
//! 2. When a later rule could matter soon, the leader asks all members which version they know.
//!    Release 0.1.0 answers that it knows none.
//! 3. When all members know it, the leader appends [`Payload::StateVersion`]. From that entry on,
//!    every node applies the later rules. Snapshots contain the version.
//!
//! So during a rolling upgrade all nodes apply the earlier rules. If a node of an earlier release
//! joins later, it can decode neither that entry nor a snapshot after it. It falls behind or stops,
//! but its state never differs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Body, NodeId, Payload, Raft, Role, StepContext};

/// A version of the rules of the replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StateVersion(pub u8);

impl StateVersion {
    /// The rules of release 0.1.0. If the replies of the sessions exceed their limit, the session
    /// that was idle the longest ends.
    pub const FIRST: StateVersion = StateVersion(1);
    /// All members receive [long messages](super::LongMessages). Version 2 has another rule: if the
    /// replies of the sessions exceed their limit, the session with the largest replies ends.
    pub(crate) const LONG_MESSAGES: StateVersion = StateVersion(3);
    /// Snapshots contain the [identity](super::Registry) of the cluster.
    pub(crate) const REGISTRY: StateVersion = StateVersion(4);
    /// The latest version that this release knows.
    pub const LATEST: StateVersion = StateVersion::REGISTRY;
}

impl Default for StateVersion {
    fn default() -> StateVersion {
        StateVersion::LATEST
    }
}

/// A read index request with this number asks for the latest version that the receiver knows. Reads
/// never have it. Release 0.1.0 answers `None`, as to every read index request of a leader, so this
/// needs no message that it cannot decode.
const QUESTION: u64 = u64::MAX;

/// How far a leader is with raising the version.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct Upgrade {
    /// The nodes that know the latest version.
    ready: BTreeSet<NodeId>,
    /// Whether a member has answered that it does not know it.
    refused: bool,
    /// How often the members were asked, up to [`ENOUGH`].
    asked: u8,
    /// Whether the entry is in the log.
    proposed: bool,
}

/// A member that is asked this often and does not answer is down.
const ENOUGH: u8 = 10;

impl Raft {
    /// Raises the version of the replicated state to the latest, if this node leads and all members
    /// know it. Otherwise the next heartbeats ask them. Call it again after more entries were
    /// applied, as long as the state wants later rules.
    pub fn raise_state_version(&mut self, at: StepContext) {
        if let Role::Leader(leading) = &mut self.role {
            leading.upgrade.get_or_insert_default();
        }
        if self.members_to_ask().is_some_and(|ids| ids.is_empty()) {
            let latest = Payload::StateVersion(StateVersion::LATEST);
            let proposed = self.propose(at, latest).is_ok();
            if let Some(upgrade) = self.upgrade() {
                upgrade.proposed = proposed;
            }
        }
    }

    /// Asks the members which version they know, if the version is to be raised. Raises it if all
    /// of them have answered, and the entry was refused, as it is during a leadership transfer.
    pub(super) fn ask_for_versions(&mut self, at: StepContext) {
        if let Some(upgrade) = self.upgrade() {
            upgrade.asked = ENOUGH.min(upgrade.asked + 1);
        }
        let ids = self.members_to_ask();
        if ids.as_ref().is_some_and(Vec::is_empty) {
            self.raise_state_version(at);
        }
        for id in ids.unwrap_or_default() {
            self.send(id, Body::ReadIndex { read: QUESTION });
        }
    }

    /// The members that have not answered that they know the latest version. `None` if this leader
    /// does not raise the version, or has done it.
    fn members_to_ask(&self) -> Option<Vec<NodeId>> {
        let upgrade = self.role.leading()?.upgrade.as_ref();
        let ready = &upgrade.filter(|upgrade| !upgrade.proposed)?.ready;
        let others = self.members().ids().filter(|&id| id != self.id());
        Some(others.filter(|id| !ready.contains(id)).collect())
    }

    /// Answers a read index request if it asks for the version. Returns whether it does.
    pub(super) fn answers_version(&mut self, from: NodeId, read: u64) -> bool {
        if read == QUESTION {
            let index = Some(StateVersion::LATEST.0.into());
            self.send(from, Body::ReadIndexReply { read, index });
        }
        read == QUESTION
    }

    /// Counts the answer to a question for the version. The last answer raises it. Returns whether
    /// this is one.
    pub(super) fn counts_version(
        &mut self,
        at: StepContext,
        from: NodeId,
        read: u64,
        known: Option<u64>,
    ) -> bool {
        if read == QUESTION
            && let Some(upgrade) = self.upgrade()
        {
            match known >= Some(StateVersion::LATEST.0.into()) {
                true => {
                    upgrade.ready.insert(from);
                    self.raise_state_version(at);
                }
                false => upgrade.refused = true,
            }
        }
        read == QUESTION
    }

    /// Records the version of the applied state. Returns whether a later one would permit
    /// [long messages](super::LongMessages).
    pub fn applied_version(&mut self, version: StateVersion) -> bool {
        match &mut self.long_messages {
            Some(long) if version >= StateVersion::LONG_MESSAGES => {
                long.put_in_force();
                false
            }
            long => long.is_some(),
        }
    }

    /// Whether a leader may soon accept commands of this size: it does not know yet whether all
    /// members receive them.
    pub(super) fn may_soon_accept(&self, size: usize) -> bool {
        let long = self.long_messages;
        let (Some(long), Some(leading)) = (long, self.role.leading()) else {
            return false;
        };
        let undecided = leading
            .upgrade
            .as_ref()
            .is_none_or(|upgrade| upgrade.proposed || (!upgrade.refused && upgrade.asked < ENOUGH));
        !long.is_in_force() && size <= long.max_command && undecided
    }

    fn upgrade(&mut self) -> Option<&mut Upgrade> {
        match &mut self.role {
            Role::Leader(leading) => leading.upgrade.as_mut(),
            _ => None,
        }
    }
}
