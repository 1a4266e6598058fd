//! The leader registers the data folders of the members.
//!
//! 1. After its election, and with each heartbeat, the leader asks the members that are not in the
//!    [`Registry`]. Release 0.1.0 answers as to every read index request of a leader.
//! 2. From then on it addresses its requests to the folder that the member told. The reply to such
//!    a request confirms the folder, so a forged answer is not registered.
//! 3. When all members are confirmed, the leader appends the first registry. So all of them can
//!    decode it. Nodes that are added later are registered one by one.

use std::collections::BTreeMap;

use super::{
    Body, ClusterId, Conflict, HeartbeatRound, NodeId, Payload, Raft, Registry, Role, StepContext,
    StorageId,
};

/// A read index request with this number asks the receiver to introduce itself. Reads never have
/// it.
pub(super) const QUESTION: u64 = u64::MAX - 1;

/// The folders that are not registered yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct Registration {
    told: BTreeMap<NodeId, Told>,
    checks: BTreeMap<NodeId, Check>,
}

/// A follower that lacks an entry which it had confirmed has lost it. A conflict may also be older
/// than the confirmation, so only the reply to a later request proves the loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Check {
    /// The last entry that the follower has confirmed.
    confirmed: u64,
    /// All requests that may be older than the confirmation belong to this round or earlier ones.
    since: u64,
    /// A later request that follows a confirmed entry: its round, and the index of that entry.
    request: Option<(u64, u64)>,
}

/// The reply to such a request is expected within this many rounds of heartbeats.
const ROUNDS_PER_CHECK: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Told {
    folder: Option<StorageId>,
    /// The heartbeat round in which the member told it. Later rounds have it as their address.
    round: u64,
}

impl Raft {
    /// Asks the members whose folder is not known, if the storage of this leader has identities.
    pub(super) fn ask_for_folders(&mut self) {
        for id in self.unregistered() {
            let leading = self.role.leading();
            let told = leading.is_some_and(|it| it.registration.told.contains_key(&id));
            if id != self.id() && !told {
                self.send(id, Body::ReadIndex { read: QUESTION });
            }
        }
    }

    /// Whether this node knows the latest registry. That of a received snapshot may be later than
    /// all others, and is known once the snapshot is restored.
    pub(super) fn knows_registry(&self) -> bool {
        let snapshot = self.snapshot.as_ref();
        snapshot.is_none_or(|snapshot| snapshot.last.index <= self.applied)
    }

    /// The members that are missing in the registry. Empty unless this node leads and knows the
    /// registry. Without an identity of its own, a leader does not begin one.
    fn unregistered(&self) -> Vec<NodeId> {
        let registry = self.registry();
        let keeps = self.folder().is_some() || registry.is_some();
        if !keeps || self.role.leading().is_none() || !self.knows_registry() {
            return Vec::new();
        }
        let known = |id: &NodeId| registry.is_some_and(|it| it.folders.contains_key(id));
        self.members().ids().filter(|id| !known(id)).collect()
    }

    /// Answers a read index request if it asks for the identity. Returns whether it does.
    pub(super) fn answers_identity(&mut self, from: NodeId, read: u64) -> bool {
        if read == QUESTION {
            self.introduce(from, false);
        }
        read == QUESTION
    }

    /// The folder that a member has told this leader.
    pub(super) fn told_folder(&self, id: NodeId) -> Option<StorageId> {
        self.role.leading()?.registration.told.get(&id)?.folder
    }

    /// Records the folder of a member that is not registered.
    pub(super) fn folder_told(&mut self, at: StepContext, from: NodeId, folder: Option<StorageId>) {
        let missing = self.unregistered();
        let Role::Leader(leading) = &mut self.role else {
            return;
        };
        let round = leading.round;
        let told = &mut leading.registration.told;
        let known = told.get(&from).is_some_and(|told| told.folder == folder);
        if known || !missing.contains(&from) {
            return;
        }
        told.insert(from, Told { folder, round });
        let me = self.settings.id;
        if missing.iter().all(|id| *id == me || told.contains_key(id)) {
            // The replies confirm the folders.
            self.send_heartbeats(at);
        }
    }

    /// Registers the members whose folders are confirmed. The first registry has all members.
    pub(super) fn register_folders(&mut self, at: StepContext) {
        let Some(leading) = self.role.leading() else {
            return;
        };
        let (folder, missing) = (self.folder(), self.unregistered());
        if missing.is_empty() {
            return;
        }
        let confirmed = |id: &NodeId| {
            if *id == self.id() {
                return Some((*id, folder));
            }
            let told = leading.registration.told.get(id)?;
            let follower = leading.followers.get(id)?;
            (follower.beat.round > told.round).then_some((*id, told.folder))
        };
        let new: Vec<_> = missing.iter().filter_map(confirmed).collect();
        let registry = match self.registry() {
            Some(registry) => Some(registry.clone()),
            None => folder
                .filter(|_| new.len() == missing.len())
                .map(|own| Registry {
                    cluster: ClusterId(own.0),
                    folders: BTreeMap::new(),
                }),
        };
        let Some(mut registry) = registry.filter(|_| !new.is_empty()) else {
            return;
        };
        registry.folders.extend(new);
        // If it is refused, for example during a transfer, the next heartbeat tries again.
        let proposed = self.propose(at, Payload::Registry(registry.into()));
        if let Role::Leader(leading) = &mut self.role
            && let Some((_, registry)) = proposed.ok().zip(self.identities.registry())
        {
            let told = &mut leading.registration.told;
            told.retain(|id, _| !registry.folders.contains_key(id));
        }
    }

    /// Records a request to a follower that follows the entry at `prev`.
    pub(super) fn check_folder(&mut self, to: NodeId, beat: HeartbeatRound, prev: u64) {
        if self.registry().is_none() {
            return;
        }
        let Role::Leader(leading) = &mut self.role else {
            return;
        };
        let Some(follower) = leading.followers.get(&to) else {
            return;
        };
        let new = Check {
            confirmed: follower.matched,
            since: leading.round,
            request: None,
        };
        let check = leading.registration.checks.entry(to).or_insert(new);
        if check.confirmed != follower.matched {
            *check = new;
        }
        let waits = check.request.is_some_and(|(round, _)| {
            follower.beat.round < round && beat.round <= round + ROUNDS_PER_CHECK
        });
        if beat.round > check.since && (1..=follower.matched).contains(&prev) && !waits {
            check.request = Some((beat.round, prev));
        }
    }

    /// Whether this conflict proves that a follower has lost an entry which it had confirmed.
    pub(super) fn has_lost_entries(
        &self,
        id: NodeId,
        beat: HeartbeatRound,
        conflict: Conflict,
    ) -> bool {
        let leading = self.role.leading();
        let check = leading.and_then(|leading| leading.registration.checks.get(&id));
        check.is_some_and(|check| check.request == Some((beat.round, conflict.prev)))
    }

    /// A follower lacks an entry that it had acknowledged: its folder is an old copy, or damaged.
    /// It may also have forgotten a vote, so no later leader may count it either. Only the reply to
    /// a certain request shows this, so a forged message cannot expel a node.
    pub(super) fn expel_folder(&mut self, at: StepContext, id: NodeId) {
        let known = self.registry().filter(|registry| {
            let folder = registry.folder(id);
            folder.is_some_and(|folder| folder != StorageId::LOST) && self.knows_registry()
        });
        if let Some(mut registry) = known.cloned() {
            registry.folders.insert(id, Some(StorageId::LOST));
            let _ = self.propose(at, Payload::Registry(registry.into()));
        }
    }

    /// Whether a reply may complete the registration.
    pub(super) fn registers_folders(&self) -> bool {
        let leading = self.role.leading();
        leading.is_some_and(|leading| !leading.registration.told.is_empty())
    }
}
