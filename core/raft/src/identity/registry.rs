//! The registry of a node follows its log and its snapshots, and its folder keeps a copy.

use super::state::Identities;
use crate::{NodeId, Raft, Registry, RegistryAt, StorageId};

impl Raft {
    /// The data folder of this node, if its storage has a number.
    pub fn folder(&self) -> Option<StorageId> {
        self.identities.folder
    }

    /// The identity of the cluster according to the log, whether it is committed or not.
    pub fn registry(&self) -> Option<&Registry> {
        self.identities.registry()
    }

    /// Whether this node knows the latest registry. That of a received snapshot may be later than
    /// all others, and is known once the snapshot is restored.
    pub(crate) fn knows_registry(&self) -> bool {
        self.snapshots.last().index <= self.applied
    }

    /// Records the registry of the applied state. After a snapshot, the log does not have it. Call
    /// it before [`set_applied`](Raft::set_applied).
    #[doc(hidden)]
    pub fn applied_registry(&mut self, applied: Option<&RegistryAt>) {
        if !self.knows_registry() {
            self.identities.applied = applied.cloned();
        }
        let known = self.identities.committed_since();
        if let Some(applied) = applied.filter(|(since, _)| *since > known) {
            let since = applied.0;
            self.identities.committed = Some(applied.clone());
            self.identities.logged.retain(|(later, _)| *later > since);
            self.identities.unwritten = self.identities.folder.is_some();
            if self.identities.unwritten {
                self.durability.add_change();
            }
            self.bind_folder();
        }
    }

    /// Derives the registries again from that of a restored snapshot. Until now, the changes of the
    /// members after the snapshot were applied to an earlier one, and the folder may have a copy of
    /// the result.
    pub(crate) fn rebuild_registry(&mut self) {
        let Some(restored) = self.identities.applied.take() else {
            return;
        };
        let mut rebuilt = Identities {
            committed: Some(restored),
            ..Identities::default()
        };
        for (index, entry) in self.log.iter_from(self.applied + 1) {
            rebuilt.add_entry(index, &entry.payload);
        }
        let known = &mut self.identities;
        // After a restart, the copy may be later than the commit index.
        rebuilt.commit(self.commit.max(known.committed_since()));
        if known.committed != rebuilt.committed && known.folder.is_some() {
            known.unwritten = true;
            self.durability.add_change();
        }
        (known.committed, known.logged) = (rebuilt.committed, rebuilt.logged);
        self.bind_folder();
    }

    /// Whether this node has joined, and its number in the log may still mean a former member with
    /// another folder. It must not cast that member's vote for itself.
    pub(crate) fn may_replace_member(&self) -> bool {
        let Some(own) = self.folder().filter(|_| self.settings.members.is_empty()) else {
            return false;
        };
        let known = self.registry().and_then(|it| it.folder(self.id()));
        known.map_or(!self.knows_registry(), |known| known != own)
    }

    /// Records that the commit index has advanced. The folder gets a copy of a new registry.
    pub(crate) fn commit_registry(&mut self) {
        if self.identities.commit(self.commit) {
            self.durability.add_change();
        }
        self.bind_folder();
    }

    fn bind_folder(&mut self) {
        if self.identities.bind(self.id(), self.leader()) {
            self.durability.add_change();
        }
    }

    /// Whether a learner may vote as far as its folder is concerned: the entry with its folder must
    /// precede the one that lets it vote. Then every node that counts its vote knows its folder.
    pub(crate) fn is_registered(&self, id: NodeId) -> bool {
        let registry = self.identities.registry();
        registry.is_none_or(|registry| registry.folders.contains_key(&id))
    }
}
