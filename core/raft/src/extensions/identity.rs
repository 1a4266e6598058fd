//! The identity of a cluster and of the data folder of each member.
//!
//! A node that lost its data folder has forgotten its votes and the entries that it acknowledged. A
//! node with the folder of another cluster has those of another log. Neither may count as the
//! member whose number it has. The number and the address do not reveal them, so this is done:
//!
//! - Each data folder has a random number, the [`StorageId`].
//! - The [`Registry`] is replicated like the members: it has the folder of each member.
//! - Requests of candidates and leaders have an [`ExpectedIdentity`](crate::ExpectedIdentity): the
//!   cluster and the folder for which they are meant. **A node with another folder does not answer
//!   them.** So no vote and no acknowledgement of another folder exists.
//! - [Replies](admission) name the cluster, because they may go to a wrong address.
//! - A folder belongs to its cluster for good, from the first registry that it knows as committed.
//! - A node that knows a committed registry refuses requests without an address. The registry is in
//!   the log of every later leader (5.4), so such a request comes from another cluster.
//! - A node refuses a restored cluster whose log contradicts its committed entries. That reveals a
//!   former member which has no identity.
//!
//! This holds from the moment when all members have the registry in their log, some milliseconds
//! after the first election. Before that, a member without the registry may still count a vote of
//! an empty folder. A later voter is registered before it votes, see
//! [`is_registered`](crate::Raft::is_registered).
//!
//! A refused request is answered with an [`Introduction`](crate::Introduction), so that both nodes
//! can name the reason. Introductions change nothing but the status, so a forged one can stop no
//! node.
//!
//! This file has the registry of a node. It follows the log and the snapshots, and the folder keeps
//! a copy.

pub(crate) mod admission;
pub(crate) mod mismatch;
pub(crate) mod registration;

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use self::mismatch::Introduced;
use crate::{MAX_MEMBERS, Members, NodeId, Payload, Raft, SessionRequest};

/// A cluster's random ID, taken from the data directory of its first leader.
///
/// Unlike a transport's cluster number, it is not chosen by the operator. A cluster that is
/// recovered from a surviving node after losing its majority gets a new ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub u64);

impl ClusterId {
    /// The lower half of the number of a recovered cluster.
    const RECOVERED: u32 = 0x7265_636f;

    /// The number of a cluster that continues the log or a backup of a lost one. Only 32 bits of
    /// `folder` count, so any random number serves.
    #[doc(hidden)]
    pub fn recovered(folder: StorageId) -> ClusterId {
        ClusterId((folder.0 << 32) | u64::from(ClusterId::RECOVERED))
    }

    /// The random half of the number, if this is a recovered cluster.
    fn recovery(self) -> Option<u64> {
        (self.0 as u32 == ClusterId::RECOVERED).then_some(self.0 >> 32)
    }
}

/// The random ID of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StorageId(pub u64);

impl StorageId {
    /// Replaces the ID of a data directory that has lost acknowledged entries. No real directory
    /// has this ID, so the node is rejected until it is removed and added again.
    pub const LOST: StorageId = StorageId(0);
}

/// The IDs of a cluster and of its members' data directories, as recorded in the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Registry {
    /// The cluster's ID.
    pub cluster: ClusterId,
    /// The ID of each member's data directory, or `None` if its storage has no ID. A member is
    /// absent until it has reported its directory.
    pub folders: BTreeMap<NodeId, Option<StorageId>>,
}

impl Registry {
    /// This registry without the nodes that are not members. `None` if all are.
    #[doc(hidden)]
    pub fn limited_to(&self, members: &Members) -> Option<Registry> {
        let mut limited = self.clone();
        limited.folders.retain(|id, _| members.contains(*id));
        (limited != *self).then_some(limited)
    }

    /// The number by which a client knows a session, minus the index that opened it.
    ///
    /// A recovered cluster uses indexes again at which the lost one may have opened sessions, so it
    /// has a random offset. The log and the table have the plain index. So the offset is no rule of
    /// the replicated state, and a release without it derives the same state.
    pub(super) fn session_offset(&self) -> u64 {
        let recovery = self.cluster.recovery();
        recovery.map_or(0, |random| (random + 1) << 20)
    }

    fn folder(&self, id: NodeId) -> Option<StorageId> {
        self.folders.get(&id).copied().flatten()
    }
}

/// A registry, and the index of the entry that set it.
pub type RegistryAt = (u64, Registry);

/// The identity that a data directory contains.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Identity {
    /// The data directory's ID.
    pub folder: StorageId,
    /// The latest registry that the node knew to be committed. It duplicates data in the log or the
    /// snapshot, because a node may vote before it has restored its snapshot.
    pub registry: Option<RegistryAt>,
}

/// What a node knows about identities.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct Identities {
    /// The folder of this node.
    folder: Option<StorageId>,
    /// The cluster to which the folder belongs. It is that of the committed registry, unless this
    /// node passes through the entries from before a [recovery](ClusterId).
    cluster: Option<ClusterId>,
    /// A cluster whose log contradicts the committed entries. It counts while `cluster` is unknown.
    foreign: Option<ClusterId>,
    /// The latest registry that is known to be committed.
    committed: Option<RegistryAt>,
    /// Later ones in the log.
    logged: VecDeque<RegistryAt>,
    /// Whether the folder lacks the committed one.
    unwritten: bool,
    /// The registry of the applied state, while a snapshot is restored.
    applied: Option<RegistryAt>,
    /// Whether the driver reports that registry.
    is_reported: bool,
    /// The nodes that do not match.
    introduced: BTreeMap<NodeId, Introduced>,
    /// The cluster in the latest request of a node, unless it is the committed one.
    asked: BTreeMap<NodeId, ClusterId>,
}

impl Identities {
    /// The identity that a storage contains.
    pub(super) fn loaded(stored: Option<Identity>) -> Identities {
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
    fn registry(&self) -> Option<&Registry> {
        let latest = self.logged.back().or(self.committed.as_ref());
        latest.map(|(_, registry)| registry)
    }

    pub(super) fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// Whether this node is known not to belong to that cluster.
    fn excludes(&self, cluster: Option<ClusterId>) -> bool {
        cluster.is_some_and(|cluster| match self.cluster {
            Some(own) => own != cluster,
            None => self.foreign == Some(cluster),
        })
    }

    /// The cluster that the requests of this node name, even before its registry is committed.
    fn named_cluster(&self) -> Option<ClusterId> {
        self.cluster.or(self.registry().map(|known| known.cluster))
    }

    /// Binds the folder to a cluster as soon as a registry is committed: to that of a registry with
    /// this folder, or else to the one that the leader names. A removal does not free the folder.
    /// Returns whether the folder needs a new copy.
    fn bind(&mut self, me: NodeId, leader: Option<NodeId>) -> bool {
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
    fn committed_since(&self) -> u64 {
        self.committed.as_ref().map_or(0, |(since, _)| *since)
    }

    /// Records a new entry of the log. Removed members lose their folder, so they may return with
    /// another one.
    #[cfg_attr(not(debug_assertions), inline)]
    fn add_entry(&mut self, index: u64, payload: &Payload) {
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
    fn truncate(&mut self, index: u64) {
        self.logged.retain(|(since, _)| *since < index);
    }

    /// Records the commit index. Returns whether the folder needs a new copy.
    fn commit(&mut self, commit: u64) -> bool {
        let mut changed = false;
        while self.logged.front().is_some_and(|next| next.0 <= commit) {
            self.committed = self.logged.pop_front();
            changed = true;
        }
        self.unwritten |= changed && self.folder.is_some();
        changed && self.unwritten
    }

    /// The copy for the next write, if it has changed. It names the cluster of the folder.
    pub(super) fn take_unwritten(&mut self) -> Option<RegistryAt> {
        let unwritten = std::mem::take(&mut self.unwritten);
        let (since, registry) = self.committed.as_ref().filter(|_| unwritten)?;
        let (cluster, folders) = (self.cluster?, registry.folders.clone());
        Some((*since, Registry { cluster, folders }))
    }
}

impl Raft {
    /// The ID of this node's data directory, if its storage has one.
    pub fn folder(&self) -> Option<StorageId> {
        self.ext.identities.folder
    }

    /// The cluster to which this node belongs. Once it is known, it never changes.
    #[doc(hidden)]
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.ext.identities.cluster()
    }

    /// The identity of the cluster according to the log, whether it is committed or not.
    pub fn registry(&self) -> Option<&Registry> {
        self.ext.identities.registry()
    }

    /// Whether this node knows the latest registry. That of a received snapshot may be later than
    /// all others, and is known once the snapshot is restored.
    pub(super) fn knows_registry(&self) -> bool {
        self.snapshots.last().index <= self.applied
    }

    /// Records the registry of the applied state. After a snapshot, the log does not have it. Call
    /// it before [`set_applied`](Raft::set_applied).
    #[doc(hidden)]
    pub fn applied_registry(&mut self, applied: Option<&RegistryAt>) {
        if !self.knows_registry() {
            self.ext.identities.applied = applied.cloned();
        }
        let identities = &mut self.ext.identities;
        let known = identities.committed_since();
        if let Some(applied) = applied.filter(|(since, _)| *since > known) {
            identities.committed = Some(applied.clone());
            identities.logged.retain(|(later, _)| *later > applied.0);
            identities.unwritten = identities.folder.is_some();
            if identities.unwritten {
                self.durability.add_change();
            }
            self.bind_folder();
        }
    }

    /// Derives the registries again from that of a restored snapshot. Until now, the changes of the
    /// members after the snapshot were applied to an earlier one, and the folder may have a copy of
    /// the result.
    pub(super) fn rebuild_registry(&mut self) {
        let Some(restored) = self.ext.identities.applied.take() else {
            return;
        };
        let mut rebuilt = Identities {
            committed: Some(restored),
            ..Identities::default()
        };
        for (index, entry) in self.log.iter_from(self.applied + 1) {
            rebuilt.add_entry(index, &entry.payload);
        }
        let known = &mut self.ext.identities;
        // After a restart, the copy may be later than the commit index.
        rebuilt.commit(self.commit.max(known.committed_since()));
        if known.committed != rebuilt.committed && known.folder.is_some() {
            known.unwritten = true;
            self.durability.add_change();
        }
        (known.committed, known.logged) = (rebuilt.committed, rebuilt.logged);
        self.bind_folder();
    }

    /// Promises a call of [`applied_registry`](Raft::applied_registry) after each restore. Only
    /// then does this node wait for the restore before it campaigns.
    #[doc(hidden)]
    pub fn expect_applied_registry(&mut self) {
        self.ext.identities.is_reported = true;
    }

    /// Whether the only registry of this node may be in a snapshot that it has not restored. As a
    /// leader it could not [read the numbers of sessions](Raft::remove_session_offset).
    pub(super) fn may_lack_registry(&self) -> bool {
        self.ext.identities.is_reported && self.registry().is_none() && !self.knows_registry()
    }

    /// Whether another node has named a cluster, and this one knows none. Such nodes refuse its
    /// requests before they look at the term, so its elections would only outrun theirs.
    pub(super) fn has_missed_registry(&self) -> bool {
        let identities = &self.ext.identities;
        identities.named_cluster().is_none() && !identities.asked.is_empty()
    }

    /// Whether this node has joined, and its number in the log may still mean a former member with
    /// another folder. It must not cast that member's vote for itself.
    pub(super) fn may_replace_member(&self) -> bool {
        let Some(own) = self.folder().filter(|_| self.settings.members.is_empty()) else {
            return false;
        };
        let known = self.registry().and_then(|known| known.folder(self.id()));
        known.map_or(!self.knows_registry(), |known| known != own)
    }

    /// Whether the committed registry lists this node's data directory, which proves that this
    /// node, and not just an earlier one with its ID, has been a member.
    pub(super) fn is_own_directory_registered(&self) -> bool {
        let committed = self.ext.identities.committed.as_ref();
        let registered = committed.and_then(|(_, registry)| registry.folder(self.id()));
        registered.is_some() && registered == self.folder()
    }

    /// Whether the latest registration of this node's ID in the log is for another data directory,
    /// and so for an earlier member with that ID.
    pub(super) fn log_names_predecessor(&self) -> bool {
        let payloads = self.log.iter().map(|(_, entry)| &entry.payload);
        let registered = payloads.filter_map(|payload| match payload {
            Payload::Registry(registry) => registry.folder(self.id()),
            _ => None,
        });
        differ(registered.last(), self.folder())
    }

    /// Derives the registries again from the entries from `first` on, which are new or gone.
    pub(super) fn track_registry(&mut self, first: u64) {
        let identities = &mut self.ext.identities;
        identities.truncate(first);
        for (index, entry) in self.log.iter_from(first) {
            identities.add_entry(index, &entry.payload);
        }
    }

    /// Records that the commit index has advanced. The folder gets a copy of a new registry.
    pub(super) fn commit_registry(&mut self) {
        if self.ext.identities.commit(self.commit) {
            self.durability.add_change();
        }
        self.bind_folder();
    }

    fn bind_folder(&mut self) {
        if self.ext.identities.bind(self.id(), self.leader()) {
            self.durability.add_change();
        }
    }

    /// Whether a learner may vote as far as its folder is concerned: the entry with its folder must
    /// precede the one that lets it vote. Then every node that counts its vote knows its folder.
    pub(super) fn is_registered(&self, id: NodeId) -> bool {
        let registry = self.registry();
        registry.is_none_or(|registry| registry.folders.contains_key(&id))
    }

    /// Replaces the number by which a client knows its session with the index that opened it. The
    /// number of a session of another cluster becomes that of none.
    pub(super) fn remove_session_offset(&self, request: &mut SessionRequest) {
        if let SessionRequest::Call { session, .. } | SessionRequest::Close { session } = request {
            *session = session.wrapping_sub(self.registry().map_or(0, Registry::session_offset));
        }
    }
}

/// Whether both are known and different.
fn differ<T: PartialEq>(one: Option<T>, other: Option<T>) -> bool {
    one.is_some() && other.is_some() && one != other
}

/// Inserts a value. Senders need not be members, so the size of the map is limited.
pub(super) fn remember<T>(map: &mut BTreeMap<NodeId, T>, id: NodeId, value: T) {
    if map.len() >= 2 * MAX_MEMBERS {
        map.clear();
    }
    map.insert(id, value);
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
