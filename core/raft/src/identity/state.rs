//! What a node knows about identities, and what a leader knows about the folders of its followers.

use std::collections::{BTreeMap, VecDeque};

use biglock_base::Time;

use crate::{
    ClusterId, ExpectedIdentity, Identity, Introduction, MAX_MEMBERS, Mismatch, NodeId, Payload,
    Registry, RegistryAt, StorageId,
};

/// What a node knows about identities.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct Identities {
    /// The folder of this node.
    pub(super) folder: Option<StorageId>,
    /// The cluster to which the folder belongs. It is that of the committed registry, unless this
    /// node passes through the entries from before a [recovery](ClusterId).
    pub(super) cluster: Option<ClusterId>,
    /// The latest registry that is known to be committed.
    pub(super) committed: Option<RegistryAt>,
    /// Later ones in the log.
    pub(super) logged: VecDeque<RegistryAt>,
    /// Whether the folder lacks the committed one.
    pub(super) unwritten: bool,
    /// The registry of the applied state, while a snapshot is restored.
    pub(super) applied: Option<RegistryAt>,
    /// The nodes that do not match.
    pub(super) introduced: BTreeMap<NodeId, Introduced>,
    /// The cluster in the latest request of a node, unless it is the committed one.
    pub(super) asked: BTreeMap<NodeId, ClusterId>,
}

impl Identities {
    /// The identity that a storage contains.
    pub(crate) fn loaded(stored: Option<Identity>) -> Identities {
        let folder = stored.as_ref().map(|identity| identity.folder);
        let committed = stored.and_then(|identity| identity.registry);
        Identities {
            folder,
            cluster: committed.as_ref().map(|(_, registry)| registry.cluster),
            committed,
            ..Identities::default()
        }
    }

    /// The latest registry in the log, "regardless of whether the entry is committed", as for the
    /// members.
    pub(super) fn registry(&self) -> Option<&Registry> {
        let latest = self.logged.back().or(self.committed.as_ref());
        latest.map(|(_, registry)| registry)
    }

    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// The cluster that the requests of this node name, even before its registry is committed.
    pub(super) fn named_cluster(&self) -> Option<ClusterId> {
        self.cluster.or(self.registry().map(|it| it.cluster))
    }

    /// Binds the folder to a cluster as soon as a registry is committed: to that of a registry with
    /// this folder, or else to the one that the leader names. A removal does not free the folder.
    /// Returns whether the folder needs a new copy.
    pub(super) fn bind(&mut self, me: NodeId, leader: Option<NodeId>) -> bool {
        let Some((_, registry)) = &self.committed else {
            return false;
        };
        if self.cluster.is_some() {
            return false;
        }
        let is_own = leader == Some(me) || registry.folders.get(&me) == Some(&self.folder);
        let own = is_own.then_some(registry.cluster);
        let named = leader.and_then(|leader| self.asked.get(&leader).copied());
        // Without a number for the folder, the registry may mean a former member.
        let certain = own.filter(|_| self.folder.is_some());
        self.cluster = certain.or(named).or(own);
        let is_new = self.cluster.is_some();
        self.unwritten |= is_new && self.folder.is_some();
        is_new && self.unwritten
    }

    /// The index of the entry that set the committed registry. Zero if there is none.
    pub(super) fn committed_since(&self) -> u64 {
        self.committed.as_ref().map_or(0, |(since, _)| *since)
    }

    /// Records a new entry of the log. Removed members lose their folder, so they may return with
    /// another one.
    pub(crate) fn add_entry(&mut self, index: u64, payload: &Payload) {
        let new = match payload {
            Payload::Registry(registry) => Some((**registry).clone()),
            Payload::Members(members) => self.registry().and_then(|r| r.limited_to(members)),
            _ => return,
        };
        if let Some(new) = new.filter(|_| index > self.committed_since()) {
            self.logged.push_back((index, new));
        }
    }

    /// Records that the log was truncated at this index.
    pub(crate) fn truncate(&mut self, index: u64) {
        self.logged.retain(|(since, _)| *since < index);
    }

    /// Records the commit index. Returns whether the folder needs a new copy.
    pub(super) fn commit(&mut self, commit: u64) -> bool {
        let mut changed = false;
        while self.logged.front().is_some_and(|next| next.0 <= commit) {
            self.committed = self.logged.pop_front();
            changed = true;
        }
        self.unwritten |= changed && self.folder.is_some();
        changed && self.unwritten
    }

    /// The copy for the next write, if it has changed. It names the cluster of the folder.
    pub(crate) fn take_unwritten(&mut self) -> Option<RegistryAt> {
        let unwritten = std::mem::take(&mut self.unwritten);
        let (since, registry) = self.committed.as_ref().filter(|_| unwritten)?;
        let (cluster, folders) = (self.cluster?, registry.folders.clone());
        Some((*since, Registry { cluster, folders }))
    }

    /// Whether a request with this address is meant for this node.
    pub(super) fn accepts(&self, to: &ExpectedIdentity) -> bool {
        !differ(to.folder, self.folder) && !differ(to.cluster, self.cluster)
    }

    pub(super) fn mismatch(&self, id: NodeId, its: &Introduction) -> Option<Mismatch> {
        let known = self.registry().and_then(|registry| registry.folder(id));
        let lost = Some(StorageId::LOST);
        let is_outside = its.cluster.is_some() && !its.member && self.cluster().is_none();
        match (differ(its.folder, known), differ(its.yours, self.folder)) {
            _ if differ(its.cluster, self.cluster()) => Some(Mismatch::OtherCluster),
            (true, _) if known == lost => Some(Mismatch::OtherLost),
            (true, _) => Some(Mismatch::OtherFolder),
            (_, true) if its.yours == lost => Some(Mismatch::ThisLost),
            (_, true) => Some(Mismatch::ThisFolder),
            _ => is_outside.then_some(Mismatch::NoMember),
        }
    }
}

/// The latest introduction of a node that does not match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Introduced {
    pub(super) its: Introduction,
    /// When it arrived.
    pub(super) at: Time,
    /// When the first one of this mismatch arrived.
    pub(super) since: Time,
}

/// Whether both are known and different.
pub(super) fn differ<T: PartialEq>(one: Option<T>, other: Option<T>) -> bool {
    one.is_some() && other.is_some() && one != other
}

/// Inserts a value. Senders need not be members, so the size of the map is limited.
pub(crate) fn remember<T>(map: &mut BTreeMap<NodeId, T>, id: NodeId, value: T) {
    if map.len() >= 2 * MAX_MEMBERS {
        map.clear();
    }
    map.insert(id, value);
}

/// The folders that are not registered yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct Registration {
    pub(crate) told: BTreeMap<NodeId, Told>,
    pub(super) checks: BTreeMap<NodeId, Check>,
}

/// A follower that lacks an entry which it had confirmed has lost it. A conflict may also be older
/// than the confirmation, so only the reply to a later request proves the loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Check {
    /// The last entry that the follower has confirmed.
    pub(super) confirmed: u64,
    /// All requests that may be older than the confirmation belong to this round or earlier ones.
    pub(super) since: u64,
    /// A later request that follows a confirmed entry: its round, and the index of that entry.
    pub(super) request: Option<(u64, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Told {
    pub(super) folder: Option<StorageId>,
    /// The heartbeat round in which the member told it. Later rounds have it as their address.
    pub(super) round: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_senders_are_remembered_up_to_a_limit() {
        let mut map = BTreeMap::new();
        for id in 0..10 * MAX_MEMBERS {
            remember(&mut map, NodeId(id as u64), ());
            assert_eq!(map.len(), id % (2 * MAX_MEMBERS) + 1);
        }
    }
}
