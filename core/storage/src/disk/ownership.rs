//! Checks that the directory of a `WithSnapshotFiles` belongs to the wrapped storage. With another
//! node's directory, the wrapper would serve or delete that node's snapshot.
//!
//! If the storage refers to a file, the file's head must match. Otherwise, a complete snapshot is
//! either another node's, or was saved just before a crash and never recorded. A marker file tells
//! the two apart: it exists from a node's first start until its storage first refers to a file.
//!
//! | the storage refers to | the directory has | result |
//! |---|---|---|
//! | a file | that file, with the same log time and members | start |
//! | a file | another file of that name, or none | refuse |
//! | no file | no complete snapshot | start |
//! | no file, and is new | a snapshot | refuse |
//! | no file | a snapshot and the marker | start |
//! | no file | a snapshot but no marker, as in release 0.5.0 | start if it is provably its own |
//!
//! # Limits
//!
//! Members of one cluster can have equal snapshots, so such a directory is accepted. A marker that
//! outlives the first recorded snapshot, after a crash or a rollback, weakens the check until the
//! directory's own node starts again.

use biglock_raft::{Members, Position, Snapshot, SnapshotHead, Stored};

use super::error::{refused, unreadable, unsynced, unwritable};
use super::files::{ignore_missing, sync_found};
use super::shared::Shared;
use super::snapshot::format::{self, COMPLETE};
use super::snapshot::store::Snapshots;
use super::space::large_files;
use crate::error::means_no_space;
use crate::{StorageError, write_access};

/// An empty file, which says that no storage needs any of the directory's snapshots.
const MARKER: &str = "biglock.unrecorded";

const REMEDY: &str = "start this node with its own directory, or give a new node a new one";

/// Fails, and changes nothing, if the directory has another storage's snapshot. Otherwise makes the
/// file that `stored` refers to durable, or creates the marker. Returns whether it refers to a
/// file.
pub(super) fn claim(shared: &Shared, stored: &Stored) -> Result<bool, StorageError> {
    let dir = &*shared.dir;
    // A snapshot with data was stored before the storage was wrapped, and needs no file.
    let recorded = stored.snapshot.as_ref().filter(|it| it.data.is_empty());
    let update_marker = || match recorded {
        Some(_) => ignore_missing(dir.remove(MARKER)),
        None => dir.create(MARKER).map(drop),
    };
    if let Some(snapshot) = recorded {
        let name = format::name(snapshot.last, COMPLETE);
        if !is_same(&Snapshots::new(shared).head(snapshot.last)?, snapshot) {
            let why = format!("it is the snapshot of another storage; {REMEDY}");
            return Err(refused(&dir.path(&name), why));
        }
        sync_found(dir, &name)?;
    } else {
        check_unrecorded(shared, stored)?;
    }
    let synced = shared.rename_durably(|| match update_marker() {
        // A node must be able to start on a full disk, and has warned if it lacks write access.
        Err(why) if means_no_space(&why) || write_access::remedy(&why).is_some() => Ok(()),
        updated => updated,
    });
    let synced = synced.map_err(unwritable(&dir.path(MARKER)))?;
    synced.map_err(unsynced(&dir.path("")))?;
    Ok(recorded.is_some())
}

/// Removes the marker after a batch has referred to a file. Returns whether that has succeeded.
pub(super) fn remove_marker(shared: &Shared) -> bool {
    let removed = shared.rename_durably(|| ignore_missing(shared.dir.remove(MARKER)));
    let report = |error: &_| large_files::report(&*shared.dir, error);
    removed.flatten().inspect_err(report).is_ok()
}

/// Checks the complete snapshots in the directory of a storage that refers to none of them.
fn check_unrecorded(shared: &Shared, stored: &Stored) -> Result<(), StorageError> {
    let (dir, path) = (&*shared.dir, shared.dir.path(""));
    let names = dir.names().map_err(unreadable(&path))?;
    let has_marker = names.iter().any(|name| name == MARKER);
    // A storage gets its identity when it is created, so an identity is no sign of use.
    let is_new = *stored == Stored::default().with_identity(stored.identity.clone());
    for name in &names {
        let Some(last) = format::position(name, COMPLETE) else {
            continue;
        };
        // A node always writes a batch before its first snapshot.
        if is_new {
            let why = format!("it has a snapshot, but the storage is new; {REMEDY}");
            return Err(refused(&path, why));
        }
        if !has_marker && !is_own(shared, stored, last) {
            let why = format!(
                "the storage does not refer to this snapshot, so it seems to be another node's; \
                 {REMEDY}. If this is the right directory, and the node has crashed during its \
                 first snapshot, move the file away"
            );
            return Err(refused(&dir.path(name), why));
        }
    }
    Ok(())
}

/// Whether the contents of `stored` prove that the snapshot at `last` is its own.
fn is_own(shared: &Shared, stored: &Stored, last: Position) -> bool {
    let Ok(head) = Snapshots::new(shared).head(last) else {
        return false;
    };
    if let Some(snapshot) = stored.snapshot.as_ref().filter(|it| it.last == last) {
        return is_same(&head, snapshot);
    }
    // Other members have the same entries, so an entry is proof only for a node that is alone.
    let is_alone = |members: &Members| members.len() == 1;
    let entry = stored.log.get(last.index);
    entry.is_some_and(|entry| (entry.term, entry.time) == (last.term, head.time))
        && stored.founders.as_ref().is_some_and(is_alone)
        && stored.members().is_none_or(is_alone)
}

/// Compares two snapshots of one position. It ignores the length, because one state can have
/// several encodings, and the addresses, which the nodes' lists of initial members may spell
/// differently.
fn is_same(head: &SnapshotHead, snapshot: &Snapshot) -> bool {
    head.time == snapshot.time && head.members.ids().eq(snapshot.members.ids())
}
