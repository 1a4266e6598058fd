//! Bootstraps a new cluster from the log of a surviving node, for `biglock recover`.

use std::collections::BTreeMap;

use super::first_term;
use crate::node::read_sessions;
use crate::raft::{ClusterId, Identity, Registry, StorageId};
use crate::{
    Batch, Entry, HardState, Member, Members, NodeId, Payload, SnapshotStore, Stored, Term,
};

/// The cluster that a survivor belonged to, or `None` if the survivor knows of no registry. The
/// identity file may be lost or lag behind, so this falls back on the log and then the snapshot.
pub fn cluster_of(
    identity: Option<Identity>,
    stored: &Stored,
    store: Option<&dyn SnapshotStore>,
) -> Option<ClusterId> {
    if let Some((_, registry)) = identity.and_then(|identity| identity.registry) {
        return Some(registry.cluster);
    }
    let logged = stored
        .log
        .iter()
        .filter_map(|(_, entry)| match &entry.payload {
            Payload::Registry(registry) => Some(registry.cluster),
            _ => None,
        });
    logged.last().or_else(|| {
        let mut data = store?.open(stored.snapshot.as_ref()?.last).ok()?;
        let sessions = read_sessions(&mut data).ok()?;
        sessions.registry().map(|(_, registry)| registry.cluster)
    })
}

/// Builds the storage batch that makes node `id` the only member of a cluster with a new identity.
/// Once the node becomes leader, it commits these entries, and with them the whole existing log.
pub fn only_member(stored: &Stored, id: NodeId, folder: StorageId, above: Term) -> Batch {
    let last = stored.log.last();
    // Skip ahead by many terms, because the old cluster may have reached terms that this node never
    // saw.
    let next = Term(stored.hard_state.term.max(last.term).max(above).0 + 1);
    let term = first_term(next, folder.0);
    let members = stored.members().or(stored.founders.as_ref());
    let address = members
        .and_then(|members| members.get(id))
        .map(|member| member.address.clone());
    let address = address.unwrap_or_default();
    let voter = true;
    let entry = |payload| Entry {
        term,
        time: stored.log.last_time(),
        payload,
    };
    let members = Members::from_iter([(id, Member { voter, address })]);
    let registry = Registry {
        cluster: ClusterId::recovered(folder),
        folders: BTreeMap::from([(id, Some(folder))]),
    };
    let entries = vec![
        entry(Payload::Members(members)),
        entry(Payload::Registry(registry.clone().into())),
    ];
    let voted_for = None;
    let mut batch = Batch::new(HardState { term, voted_for })
        .with_founders(Members::voting([id]))
        .with_log(last.index + 1, entries);
    // Store the new cluster identity now, without waiting for its log entry to commit. The node
    // then rejects the old cluster's messages from startup, even before it becomes leader.
    batch.registry = Some((last.index + 2, registry));
    batch
}
