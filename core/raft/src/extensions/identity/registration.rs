//! The leader registers the data folders of the members.
//!
//! 1. After its election, and with each heartbeat, the leader [asks](crate::extensions::upgrade)
//!    the members that are not in the [`Registry`].
//! 2. From then on it addresses its requests to the folder that the member named. The reply to such
//!    a request confirms the folder, so a forged answer is not registered.
//! 3. When all members are confirmed, the leader appends the first registry. So all of them can
//!    decode it. Nodes that are added later are registered one by one.

use std::collections::BTreeMap;

use crate::extensions::upgrade::UpgradeMessage;
use crate::{
    AppendResult, ClusterId, HeartbeatRound, NodeId, Payload, Raft, Registry, Role, StepContext,
    StorageId,
};

/// The reply to such a request is expected within this many rounds of heartbeats.
const ROUNDS_PER_WATCH: u64 = 10;

/// The folders that are not registered yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(in crate::extensions) struct Registration {
    claims: BTreeMap<NodeId, Claim>,
    watches: BTreeMap<NodeId, LossWatch>,
}

/// The folder that a member has named, until a reply confirms it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Claim {
    folder: Option<StorageId>,
    /// The heartbeat round in which the member named it. Later rounds have it as their address.
    round: u64,
}

/// A follower that lacks an entry which it had confirmed has lost it. A conflict may also be older
/// than the confirmation, so only the reply to a later request proves the loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct LossWatch {
    /// The last entry that the follower has confirmed.
    confirmed: u64,
    /// All requests that may be older than the confirmation belong to this round or earlier ones.
    since: u64,
    /// A later request that follows a confirmed entry: its round, and the index of that entry.
    request: Option<(u64, u64)>,
}

impl Raft {
    /// Whether this member is missing in the registry, and this node can add it: it knows the
    /// registry. Without an identity of its own, a leader does not begin one.
    fn is_unregistered(&self, id: NodeId) -> bool {
        let is_missing = |registry: &Registry| !registry.folders.contains_key(&id);
        self.knows_registry() && self.registry().map_or(self.folder().is_some(), is_missing)
    }

    /// The members from which this leader awaits the number of a folder.
    fn unclaimed_members(&self) -> Vec<NodeId> {
        let Some(leading) = self.role.leading() else {
            return Vec::new();
        };
        let claims = &leading.ext.registration.claims;
        let awaited = |id: &NodeId| self.is_unregistered(*id) && !claims.contains_key(id);
        self.peers().filter(awaited).collect()
    }

    /// Asks those members to introduce themselves.
    pub(in crate::extensions) fn ask_for_folders(&mut self) {
        for id in self.unclaimed_members() {
            self.send(id, UpgradeMessage::IdentityQuery.into_body());
        }
    }

    /// The folder that a member has named to this leader.
    pub(super) fn claimed_folder(&self, id: NodeId) -> Option<StorageId> {
        let claims = &self.role.leading()?.ext.registration.claims;
        claims.get(&id)?.folder
    }

    /// Records the folder of a member that is not registered.
    pub(super) fn add_claim(&mut self, at: StepContext, from: NodeId, folder: Option<StorageId>) {
        let is_missing = self.members().contains(from) && self.is_unregistered(from);
        let Role::Leader(leading) = &mut self.role else {
            return;
        };
        let round = leading.round;
        let claims = &mut leading.ext.registration.claims;
        let known = claims.get(&from).map(|claim| claim.folder);
        if known == Some(folder) || !is_missing {
            return;
        }
        claims.insert(from, Claim { folder, round });
        if self.unclaimed_members().is_empty() {
            // The replies confirm the folders.
            self.send_heartbeats(at);
        }
    }

    /// Forgets the folders that removed members have named. They may return with other ones.
    pub(in crate::extensions) fn forget_claims_of_removed(&mut self) {
        let first_removed = |raft: &Raft| {
            let mut ids = raft.role.leading()?.ext.registration.claims.keys().copied();
            ids.find(|&id| !raft.members().contains(id))
        };
        while let Some(id) = first_removed(self)
            && let Some(leading) = self.role.leading_mut()
        {
            leading.ext.registration.claims.remove(&id);
        }
    }

    /// Registers the folders that a reply may have confirmed.
    pub(in crate::extensions) fn confirm_folders(&mut self, at: StepContext) {
        let leading = self.role.leading();
        if leading.is_some_and(|leading| !leading.ext.registration.claims.is_empty()) {
            self.register_folders(at);
        }
    }

    /// Registers the members whose folders are confirmed. The first registry has all members.
    pub(in crate::extensions) fn register_folders(&mut self, at: StepContext) {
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
            let claim = leading.ext.registration.claims.get(id)?;
            let follower = leading.followers.get(id)?;
            (follower.beat.round > claim.round).then_some((*id, claim.folder))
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
            && let Some((_, registry)) = proposed.ok().zip(self.ext.identities.registry())
        {
            let claims = &mut leading.ext.registration.claims;
            claims.retain(|id, _| !registry.folders.contains_key(id));
        }
    }

    /// Records a request to a follower that follows the entry at `prev`.
    pub(in crate::extensions) fn watch_for_lost_entries(&mut self, to: NodeId, prev: u64) {
        if self.registry().is_none() {
            return;
        }
        let Role::Leader(leading) = &mut self.role else {
            return;
        };
        let Some(follower) = leading.followers.get(&to) else {
            return;
        };
        let new = LossWatch {
            confirmed: follower.matched,
            since: leading.round,
            request: None,
        };
        let watch = leading.ext.registration.watches.entry(to).or_insert(new);
        if watch.confirmed != follower.matched {
            *watch = new;
        }
        let waits = watch.request.is_some_and(|(round, _)| {
            follower.beat.round < round && leading.round <= round + ROUNDS_PER_WATCH
        });
        if leading.round > watch.since && (1..=follower.matched).contains(&prev) && !waits {
            watch.request = Some((leading.round, prev));
        }
    }

    /// Whether this reply proves that a follower has lost an entry which it had confirmed.
    pub(in crate::extensions) fn has_lost_entries(
        &self,
        id: NodeId,
        answered: HeartbeatRound,
        answer: AppendResult,
    ) -> bool {
        let AppendResult::Conflict(conflict) = answer else {
            return false;
        };
        let leading = self.role.leading();
        let watch = leading.and_then(|leading| leading.ext.registration.watches.get(&id));
        watch.is_some_and(|watch| watch.request == Some((answered.round, conflict.prev)))
    }

    /// A follower lacks an entry that it had acknowledged: its folder is an old copy, or damaged.
    /// It may also have forgotten a vote, so no later leader may count it either. Only the reply to
    /// a certain request shows this, so a forged message cannot expel a node.
    pub(in crate::extensions) fn expel_folder(&mut self, at: StepContext, id: NodeId) {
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
