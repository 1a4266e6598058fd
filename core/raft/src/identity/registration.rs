//! The leader registers the data folders of the members.
//!
//! 1. After its election, and with each heartbeat, the leader
//!    [asks](crate::upgrade) the members that are not in the [`Registry`].
//! 2. From then on it addresses its requests to the folder that the member told. The reply to such
//!    a request confirms the folder, so a forged answer is not registered.
//! 3. When all members are confirmed, the leader appends the first registry. So all of them can
//!    decode it. Nodes that are added later are registered one by one.

use std::collections::BTreeMap;

use super::state::{Check, Told};
use crate::upgrade::state::Question;
use crate::{
    AppendResult, ClusterId, HeartbeatRound, NodeId, Payload, Raft, Registry, Role, StepContext,
    StorageId,
};

/// The reply to such a request is expected within this many rounds of heartbeats.
const ROUNDS_PER_CHECK: u64 = 10;

impl Raft {
    /// Whether this member is missing in the registry, and this node can add it: it knows the
    /// registry. Without an identity of its own, a leader does not begin one.
    pub(crate) fn is_unregistered(&self, id: NodeId) -> bool {
        let is_missing = |registry: &Registry| !registry.folders.contains_key(&id);
        self.knows_registry() && self.registry().map_or(self.folder().is_some(), is_missing)
    }

    /// The folder that a member has told this leader.
    pub(super) fn told_folder(&self, id: NodeId) -> Option<StorageId> {
        self.role.leading()?.registration.told.get(&id)?.folder
    }

    /// Records the folder of a member that is not registered.
    pub(super) fn folder_told(&mut self, at: StepContext, from: NodeId, folder: Option<StorageId>) {
        let is_missing = self.members().contains(from) && self.is_unregistered(from);
        let Role::Leader(leading) = &mut self.role else {
            return;
        };
        let round = leading.round;
        let told = &mut leading.registration.told;
        let known = told.get(&from).is_some_and(|told| told.folder == folder);
        if known || !is_missing {
            return;
        }
        told.insert(from, Told { folder, round });
        if self.unanswered(Question::Identity).is_empty() {
            // The replies confirm the folders.
            self.send_heartbeats(at);
        }
    }

    /// Registers the folders that a reply may have confirmed.
    pub(crate) fn confirm_folders(&mut self, at: StepContext) {
        let leading = self.role.leading();
        if leading.is_some_and(|leading| !leading.registration.told.is_empty()) {
            self.register_folders(at);
        }
    }

    /// Registers the members whose folders are confirmed. The first registry has all members.
    pub(crate) fn register_folders(&mut self, at: StepContext) {
        let Some(leading) = self.role.leading() else {
            return;
        };
        let (folder, ids) = (self.folder(), self.members().ids());
        let missing: Vec<NodeId> = ids.filter(|&id| self.is_unregistered(id)).collect();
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
        let own = folder.filter(|_| new.len() == missing.len());
        let first = own.map(|own| Registry {
            cluster: ClusterId(own.0),
            folders: BTreeMap::new(),
        });
        let registry = self.registry().cloned().or(first);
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
    pub(crate) fn watch_for_lost_entries(&mut self, to: NodeId, prev: u64) {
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
            follower.beat.round < round && leading.round <= round + ROUNDS_PER_CHECK
        });
        if leading.round > check.since && (1..=follower.matched).contains(&prev) && !waits {
            check.request = Some((leading.round, prev));
        }
    }

    /// Whether this reply proves that a follower has lost an entry which it had confirmed.
    pub(crate) fn has_lost_entries(
        &self,
        id: NodeId,
        beat: HeartbeatRound,
        answer: AppendResult,
    ) -> bool {
        let AppendResult::Conflict(conflict) = answer else {
            return false;
        };
        let leading = self.role.leading();
        let check = leading.and_then(|leading| leading.registration.checks.get(&id));
        check.is_some_and(|check| check.request == Some((beat.round, conflict.prev)))
    }

    /// A follower lacks an entry that it had acknowledged: its folder is an old copy, or damaged.
    /// It may also have forgotten a vote, so no later leader may count it either. Only the reply to
    /// a certain request shows this, so a forged message cannot expel a node.
    pub(crate) fn expel_folder(&mut self, at: StepContext, id: NodeId) {
        let known = self.registry().filter(|registry| {
            let folder = registry.folder(id);
            folder.is_some_and(|folder| folder != StorageId::LOST) && self.knows_registry()
        });
        if let Some(mut registry) = known.cloned() {
            registry.folders.insert(id, Some(StorageId::LOST));
            let _ = self.propose(at, Payload::Registry(registry.into()));
        }
    }
}
