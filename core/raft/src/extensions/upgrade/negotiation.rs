//! How a leader learns which versions its members support, and when it raises the state version.
//!
//! While a later state version or a later version of the user's service is possible, the leader
//! asks every member at each heartbeat. Only recent answers count, because a member may have been
//! rolled back since it answered.
//!
//! The answers only keep an upgrade from stopping a member. Safety does not depend on them: a
//! member that meets the entry of a version that it lacks applies nothing from there on.

use std::collections::BTreeMap;

use biglock_base::Time;
use bytes::Bytes;

use crate::message::wire::ExtensionMessage;
use crate::{NodeId, Payload, Raft, StateVersion, StepContext};

/// For how many heartbeat intervals an answer counts.
const ANSWER_LIFE: u32 = 4;

/// The version of Biglock's rules and that of the user's service, of a state or of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Versions {
    /// The state version.
    pub state: StateVersion,
    /// The version of a typed service. It is 1 for any other state machine.
    pub service: u16,
}

impl Default for Versions {
    /// The versions with which every log begins.
    fn default() -> Versions {
        let (state, service) = (StateVersion::FIRST, 1);
        Versions { state, service }
    }
}

/// What a node knows about versions in every role.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(in crate::extensions) struct Upgrades {
    /// The latest version of the service that this program has. `None` disables upgrades.
    offered_service: Option<u16>,
    /// Whether a new cluster's first entry sets the latest state version.
    founds_with_latest: bool,
    /// The command that follows that entry.
    first_command: Option<Bytes>,
    /// The versions of the applied state.
    applied: Versions,
    /// The last index and the state version of the snapshot that the node has started with. They
    /// are known long before a large snapshot is restored.
    stored: Option<(u64, StateVersion)>,
}

/// What a leader knows about versions.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(in crate::extensions) struct Negotiation {
    /// Each member's latest answer, and when it arrived.
    answers: BTreeMap<NodeId, (Versions, Time)>,
    /// The highest state version in the stored snapshot and the unapplied entries. `None` until
    /// they were searched.
    log_version: Option<StateVersion>,
}

#[doc(hidden)]
impl Raft {
    /// Lets this node, as a leader, raise the state version once all members support the latest.
    /// `service` is the latest version of the service that this program has.
    pub fn offer_upgrades(&mut self, service: u16) {
        self.ext.upgrades.offered_service = Some(service);
    }

    /// Makes a new cluster's first leader set the latest state version at once, in place of its
    /// no-op entry, and then append `first_command`. It asks no member, so that even the first
    /// command follows the latest rules.
    pub fn found_with_latest_version(&mut self, first_command: Option<Bytes>) {
        let upgrades = &mut self.ext.upgrades;
        (upgrades.founds_with_latest, upgrades.first_command) = (true, first_command);
    }

    /// Records the state version of the snapshot that this node has loaded.
    pub fn record_stored_version(&mut self, version: StateVersion) {
        let last = self.snapshot().map(|snapshot| snapshot.last.index);
        self.ext.upgrades.stored = last.map(|last| (last, version));
    }

    /// Records the versions of the applied state. Call this after each change of the applied index.
    /// If it returns true, also call [`raise_state_version`](Raft::raise_state_version).
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn record_applied_versions(&mut self, versions: Versions) -> bool {
        self.ext.upgrades.applied = versions;
        versions.state < StateVersion::LATEST && self.could_upgrade()
    }

    /// On a leader, appends the entry of the latest state version if all members support it.
    ///
    /// That entry ends the possibility of a rollback. So the leader first applies the entries of
    /// its predecessors, which shows that its program can read them.
    pub fn raise_state_version(&mut self, at: StepContext) {
        let is_ready = |id| self.versions_of(id, at.now).state >= StateVersion::LATEST;
        if self.has_applied_earlier_terms()
            && self.could_upgrade()
            && self.peers().all(is_ready)
            && self.appends_at_version(StateVersion::LATEST) == Some(false)
        {
            let latest = Payload::StateVersion(StateVersion::LATEST);
            if self.propose(at, latest).is_ok()
                && let Some(leading) = self.role.leading_mut()
            {
                leading.ext.upgrade.log_version = Some(StateVersion::LATEST);
            }
        }
    }

    /// The versions of the applied state.
    pub fn applied_versions(&self) -> Versions {
        self.ext.upgrades.applied
    }

    /// Whether the next entry of this leader would be applied under `version` or a later state
    /// version. `None` if this node does not lead, or if the answer is in a received snapshot that
    /// it has yet to restore.
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn appends_at_version(&mut self, version: StateVersion) -> Option<bool> {
        let searched = self.role.leading()?.ext.upgrade.log_version;
        if self.ext.upgrades.applied.state >= version {
            return Some(true);
        }
        let found = searched.or_else(|| self.search_log_version());
        self.role.leading_mut()?.ext.upgrade.log_version = found;
        found.map(|found| found >= version)
    }

    /// The latest version of the service that this leader and all its members have. `oldest` is the
    /// first version that its program has.
    pub fn common_service_version(&self, now: Time, oldest: u16) -> u16 {
        // A program without the version in force may be about to stop at an earlier entry.
        let in_force = self.ext.upgrades.applied.service;
        if in_force < oldest && !self.has_applied_earlier_terms() {
            return in_force;
        }
        let confirmed = self.peers().map(|id| self.versions_of(id, now).service);
        confirmed.fold(self.supported().service, u16::min)
    }

    /// The members that have not confirmed a version which this leader has, and the state lacks.
    pub fn members_delaying_upgrade(&self, now: Time) -> Vec<NodeId> {
        let (own, applied) = (self.supported(), self.ext.upgrades.applied);
        let delays = |&id: &NodeId| {
            let theirs = self.versions_of(id, now);
            applied.state.max(theirs.state) < own.state
                || applied.service.max(theirs.service) < own.service
        };
        let is_open = self.role.leading().is_some() && self.could_upgrade();
        self.peers().filter(|id| is_open && delays(id)).collect()
    }
}

impl Raft {
    fn supported(&self) -> Versions {
        Versions {
            state: StateVersion::LATEST,
            service: self.ext.upgrades.offered_service.unwrap_or(1),
        }
    }

    /// Whether this node leads, and has applied the entries of all its predecessors.
    #[doc(hidden)]
    pub fn has_applied_earlier_terms(&self) -> bool {
        let leading = self.role.leading();
        leading.is_some_and(|leading| self.applied >= leading.noop_index)
    }

    /// Whether this node offers a version that its applied state lacks.
    fn could_upgrade(&self) -> bool {
        let (own, applied) = (self.supported(), self.ext.upgrades.applied);
        self.ext.upgrades.offered_service.is_some()
            && (applied.state < own.state || applied.service < own.service)
    }

    /// The versions that the member `id` has recently told this leader that it supports.
    fn versions_of(&self, id: NodeId, now: Time) -> Versions {
        let leading = self.role.leading();
        let answer = leading.and_then(|leading| leading.ext.upgrade.answers.get(&id));
        let life = ANSWER_LIFE * self.settings.heartbeat;
        let recent = answer.filter(|(_, arrived)| now <= *arrived + life);
        recent.map_or_else(Versions::default, |(versions, _)| *versions)
    }

    /// Searches the stored snapshot and the unapplied entries for their highest state version.
    fn search_log_version(&self) -> Option<StateVersion> {
        let (stored_end, stored) = (self.ext.upgrades.stored).unwrap_or((0, StateVersion::FIRST));
        let known_until = self.applied.max(stored_end);
        (known_until >= self.log.before().index).then(|| {
            let later = self.log.iter_from(known_until + 1);
            later.fold(stored, |highest, (_, entry)| match entry.payload {
                Payload::StateVersion(version) => highest.max(version),
                _ => highest,
            })
        })
    }

    /// The payload of the entry with which a new leader begins its term.
    pub(in crate::extensions) fn first_payload_of_term(&self) -> Payload {
        if self.ext.upgrades.founds_with_latest && self.log.last().index == 0 {
            Payload::StateVersion(StateVersion::LATEST)
        } else {
            Payload::Noop
        }
    }

    /// On a cluster's first leader, appends the command that follows its first entry. If only that
    /// first entry survives, the service starts with version 1, and can be upgraded as usual.
    pub(in crate::extensions) fn append_first_command(&mut self, at: StepContext) {
        if let Some(command) = self.ext.upgrades.first_command.take()
            && self.log.last().index == 1
        {
            let _ = self.propose(at, Payload::Command(command));
        }
    }

    /// Asks all members for their versions, if an upgrade is possible. Called at each heartbeat.
    pub(in crate::extensions) fn negotiate(&mut self, at: StepContext) {
        if !self.could_upgrade() {
            return;
        }
        // An earlier proposal may have been refused, for example during a leadership transfer.
        self.raise_state_version(at);
        let offers_service = self.ext.upgrades.applied.service < self.supported().service;
        if offers_service || self.appends_at_version(StateVersion::LATEST) != Some(true) {
            for id in self.peers().collect::<Vec<_>>() {
                self.send(id, ExtensionMessage::VersionQuery.encode());
            }
        }
    }

    /// Answers a version query with the latest versions that this node supports.
    pub(in crate::extensions) fn answer_version(&mut self, to: NodeId) {
        let reply = ExtensionMessage::VersionReply(self.supported());
        self.send(to, reply.encode());
    }

    /// Records a member's reply to the version query.
    pub(in crate::extensions) fn on_version_reply(
        &mut self,
        at: StepContext,
        from: NodeId,
        versions: Versions,
    ) {
        if let Some(leading) = self.role.leading_mut()
            && leading.followers.contains_key(&from)
        {
            let answers = &mut leading.ext.upgrade.answers;
            answers.insert(from, (versions, at.now));
            self.raise_state_version(at);
        }
    }
}
