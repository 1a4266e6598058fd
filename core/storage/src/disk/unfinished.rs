//! Refuses a data directory that `biglock restore` or `biglock recover` has not finished.
//!
//! Both commands keep a marker file in the directory while they fill it. Up to release 0.3.8, the
//! library ignored that marker, so a user's node may have been running there ever since. Such a
//! directory holds acknowledged writes, and must still open.

use std::path::Path;

use biglock_raft::{Identity, Log, NodeId, Payload, Term};

use super::error::unreadable;
use super::files::{Directory, RealDirectory};
use super::identity;
use super::log::state::Change;
use super::log::{recovery, segment};
use super::names::is_generated;
use super::shared::Shared;
use crate::StorageError;

/// The name of the marker file that exists while a command fills the directory.
pub const UNFINISHED: &str = "biglock.unfinished";

/// The cause and the remedy for a directory that is refused because of its marker.
pub fn unfinished_message(dir: &Path) -> String {
    // Name each file, because a pattern such as `snapshot-*` could match a user's backup.
    let names = RealDirectory::at(dir).and_then(|dir| dir.names());
    let mut names = names.unwrap_or_default();
    names.retain(|name| is_generated(name));
    names.sort();
    let files = String::from_iter(names.iter().map(|name| format!("{name}, ")));
    format!(
        "{} is incomplete, because `biglock restore` or `biglock recover` has not finished it. If \
         a node has run there and you need its data, delete only the file {UNFINISHED}. Otherwise, \
         once that command has ended, run it again with a new directory. To reuse this one, delete \
         only these files, in this order: {files}{UNFINISHED}",
        dir.display()
    )
}

/// Fails if the directory has the marker, unless a node has run there since. Changes nothing.
pub(super) fn check(shared: &Shared, id: NodeId) -> Result<(), StorageError> {
    let path = shared.dir.path("");
    let names = shared.dir.names().map_err(unreadable(&path))?;
    if names.iter().any(|name| name == UNFINISHED) && !node_has_run(shared, id)? {
        return Err(StorageError::new(unfinished_message(&path)));
    }
    Ok(())
}

/// Whether the log's last record was written in this directory, and by a node.
fn node_has_run(shared: &Shared, id: NodeId) -> Result<bool, StorageError> {
    // A node creates the identity when it starts. `recover` does not copy that file, and creates it
    // only after appending a record of its own to the copied log.
    let Some(identity) = identity::read(&*shared.dir, id)? else {
        return Ok(false);
    };
    let segments = segment::list(&*shared.dir)?;
    if segments.is_empty() {
        return Ok(false);
    }
    let mut log = recovery::read(shared, &segments, id)?;
    let last = log.last.as_ref();
    if log.state.now.writes == 0 || last.is_some_and(|last| is_from_command(&last.change)) {
        return Ok(false);
    }
    Ok(!is_copied(&log.stored(shared)?.log, &identity, id))
}

/// Whether `restore` or `recover` wrote this record. Their records set the initial members, which a
/// node does only before its first term.
fn is_from_command(change: &Change) -> bool {
    change.founders.is_some() && change.hard_state.term > Term(0)
}

/// Recognises a copied log next to a new identity. Up to release 0.3.8, `recover` created the
/// identity, stored the new registry in it, and only then appended its two entries.
///
/// Before the second step, a copy whose entries register no directory looks like a node of a
/// cluster without a registry. It is accepted; the copy is complete by then.
fn is_copied(log: &Log, identity: &Identity, id: NodeId) -> bool {
    if let Some((index, registry)) = &identity.registry {
        let is_alone = registry.folders == [(id, Some(identity.folder))].into();
        return is_alone && *index == log.last().index + 2;
    }
    let registered = log.iter().filter_map(|(_, entry)| match &entry.payload {
        Payload::Registry(registry) => registry.folders.get(&id).copied(),
        _ => None,
    });
    registered
        .last()
        .flatten()
        .is_some_and(|folder| folder != identity.folder)
}
