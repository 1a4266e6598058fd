//! Migrates the redb database of an earlier release to the current log format.
//!
//! The database is deleted only once the new log is durable, so a crash leaves at least one
//! complete copy. If both exist at startup, the migration was usually interrupted, and starts over.
//! There are two other cases:
//!
//! - The log has newer writes, so only the deletion of the database was lost. The log is kept.
//! - The database has newer writes, so an earlier release has run since. The log is replaced.
//!
//! A failed directory fsync followed by a power failure can undo the deletion. If the node has
//! written nothing since the migration, it may then refuse the database as damaged, because the
//! directory looks as if release 0.1.0 had lost a write.

use std::path::Path;

use biglock_raft::{Batch, NodeId, Stored};

use crate::StorageError;
use crate::disk::error::{unreadable, unwritable};
use crate::disk::log::recovery;
use crate::disk::log::segment::{self, Segment};
use crate::disk::log::state::{Change, Progress, State};
use crate::disk::shared::Shared;
use crate::disk::snapshot::store::Snapshots;

/// The database in the directory of an earlier version.
pub(crate) const DATABASE: &str = "biglock.redb";

/// The size of the entries in one record, in bytes.
const RECORD: usize = 1 << 20;

/// The contents of a database.
#[derive(Debug)]
pub(super) struct OldContents {
    /// The number of writes so far.
    pub(super) writes: u64,
    pub(super) stored: Stored,
    /// A warning for the operator, if a torn write was discarded while reading the database.
    pub(super) dropped: Option<String>,
}

/// Migrates the directory's redb database, if any, to the current log format. `read` must read the
/// database without modifying it. Returns a warning if a torn write was discarded.
///
/// # Errors
/// If reading or writing fails. A failure to read the database changes nothing. No other error
/// loses data either, and the next call starts the migration over.
pub(super) fn run(
    shared: &Shared,
    id: NodeId,
    read: impl FnOnce(&Path) -> Result<OldContents, StorageError>,
) -> Result<Option<String>, StorageError> {
    let dir = &*shared.dir;
    let names = dir.names().map_err(unreadable(&dir.path("")))?;
    if !names.iter().any(|name| name == DATABASE) {
        return Ok(None);
    }
    let database = dir.path(DATABASE);
    let old = read(&database)?;
    let log_is_newer = newer_write(shared, id, &old)?.is_some();
    if !log_is_newer {
        let (changes, segments) = (changes(&old.stored), segment::list(dir)?);
        if let Some(snapshot) = &old.stored.snapshot {
            Snapshots::new(shared).put(snapshot)?;
        }
        let path = dir.path(&segment::name(old.writes + 1));
        for first in segments {
            dir.remove(&segment::name(first))
                .map_err(unwritable(&path))?;
        }
        Segment::create(dir, &state(id, &old), &changes).map_err(unwritable(&path))?;
        // Keep this tracing target stable, because users' log filters refer to it.
        tracing::info!(
            target: "biglock::storage::disk::migration",
            "moved the contents of {} into the current format",
            database.display()
        );
    }
    let removed = dir.remove(DATABASE).and_then(|()| dir.sync());
    removed.map_err(unwritable(&database))?;
    Ok(old.dropped.filter(|_| !log_is_newer))
}

/// The number of the log's last write, if that write came after the migration of `old`.
pub(super) fn newer_write(
    shared: &Shared,
    id: NodeId,
    old: &OldContents,
) -> Result<Option<u64>, StorageError> {
    let segments = segment::list(&*shared.dir)?;
    if segments.first().is_none_or(|first| *first <= old.writes) {
        return Ok(None);
    }
    let writes = recovery::read(shared, &segments, id)?.state.now.writes;
    let migrated = old.writes + changes(&old.stored).len() as u64;
    Ok((writes > migrated).then_some(writes))
}

/// The initial state of the new segment: everything in the database except the log entries.
fn state(id: NodeId, old: &OldContents) -> State {
    let snapshot = old.stored.log.before();
    State {
        node: id,
        founders: old.stored.founders.clone(),
        now: Progress {
            hard_state: old.stored.hard_state,
            writes: old.writes,
            snapshot,
            last: snapshot.index,
        },
    }
}

/// Splits the log entries into record payloads of about `RECORD` bytes each.
fn changes(stored: &Stored) -> Vec<Change> {
    let (mut first, mut changes) = (stored.log.first(), Vec::new());
    while first <= stored.log.last().index {
        let entries = stored.log.share(first, RECORD);
        let next = first + entries.len() as u64;
        changes.push(
            Batch::new(stored.hard_state)
                .with_log(first, entries)
                .into(),
        );
        first = next;
    }
    changes
}
