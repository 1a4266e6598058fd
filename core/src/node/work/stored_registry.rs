//! Repairs a storage's copy of the registry (the cluster and data directory IDs) at startup.
//!
//! The copy may lag behind the log and the snapshot, because a storage may write it last, and
//! because a node learns a received snapshot's registry only by restoring that snapshot. The
//! protocol finds a newer registry in the log by itself. It does not decode snapshots, however, and
//! the node may vote and campaign long before a large snapshot is restored.
//!
//! A snapshot received while running can have a newer registry too, so a node whose registry lacks
//! a voter does not campaign until it has restored that snapshot.

use super::snapshot_data::read_sessions;
use crate::raft::RegistryAt;
use crate::{Batch, NodeId, Outside, SnapshotStore, Storage, StorageError, Stored};

/// If the snapshot has a newer registry than the identity, updates both `stored` and `storage`.
pub(crate) fn repair_registry(
    outside: &Outside,
    id: NodeId,
    stored: &mut Stored,
    storage: &mut dyn Storage,
    store: Option<&dyn SnapshotStore>,
) -> Result<(), StorageError> {
    if let Some(registry) = newer_registry(id, stored, store)
        && let Some(identity) = &mut stored.identity
    {
        identity.registry = Some(registry.clone());
        let mut batch = Batch::new(stored.hard_state);
        batch.registry = Some(registry);
        storage.write(outside, batch)?;
    }
    Ok(())
}

/// The snapshot's registry, if it should replace the stored one. Read errors are ignored, because
/// the restore reports them, and an on-disk state machine may not need the snapshot at all.
fn newer_registry(
    id: NodeId,
    stored: &Stored,
    store: Option<&dyn SnapshotStore>,
) -> Option<RegistryAt> {
    let (identity, snapshot) = (stored.identity.as_ref()?, stored.snapshot.as_ref()?);
    let stored_since = identity.registry.as_ref().map_or(0, |(since, _)| *since);
    if snapshot.last.index <= stored_since {
        return None;
    }
    let sessions = match store {
        Some(store) => read_sessions(&mut store.open(snapshot.last).ok()?),
        None => read_sessions(&mut &snapshot.data[..]),
    };
    let (since, mut registry) = sessions.ok()?.registry()?.clone();
    // Storing a registry binds the directory to its cluster ID for good, but a snapshot from before
    // a disaster recovery has the old cluster's ID. So keep an existing binding, and create one
    // only if the registry lists this very directory.
    match &identity.registry {
        Some((_, bound)) => registry.cluster = bound.cluster,
        None if registry.folders.get(&id) == Some(&Some(identity.folder)) => {}
        None => return None,
    }
    (since > stored_since).then_some((since, registry))
}
