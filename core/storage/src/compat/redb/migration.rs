//! Moves the contents of a database, as earlier versions wrote it, into the log.
//!
//! The log is complete and durable before the database is deleted, so a crash leaves one of them.
//! If there are both, the move was interrupted and starts again. There are two exceptions:
//!
//! - The log has further writes. Then the deletion of the database was not durable.
//! - The database has further writes. Then an earlier version has used the folder meanwhile.

use std::path::Path;

use biglock_raft::{Batch, NodeId, Stored};

use crate::StorageError;
use crate::disk::error::{unreadable, unwritable};
use crate::disk::log::recovery;
use crate::disk::log::segment::{self, Segment};
use crate::disk::log::state::{Change, Progress, State};
use crate::disk::shared::Shared;
use crate::disk::snapshot::store::Snapshots;

/// The database in the folder of an earlier version.
pub(super) const DATABASE: &str = "biglock.redb";

/// The size of the entries in one record, in bytes.
const RECORD: usize = 1 << 20;

/// The contents of a database.
#[derive(Debug)]
pub(super) struct OldContents {
    /// The number of writes so far.
    pub(super) writes: u64,
    pub(super) stored: Stored,
    /// A sentence about an interrupted write that is not in `stored`, if there is one.
    pub(super) dropped: Option<String>,
}

/// If the folder has a database, moves its contents into the log. `read` reads the database without
/// changing it. Returns a sentence about an interrupted write that was dropped.
///
/// # Errors
/// If the database cannot be read, nothing was changed. After any other error, the folder still has
/// all contents, and the next call starts again.
pub(super) fn run(
    shared: &Shared,
    id: NodeId,
    read: impl FnOnce(&Path) -> Result<OldContents, StorageError>,
) -> Result<Option<String>, StorageError> {
    let folder = &*shared.folder;
    let names = folder.names().map_err(unreadable(&folder.path("")))?;
    if !names.iter().any(|name| name == DATABASE) {
        return Ok(None);
    }
    let database = folder.path(DATABASE);
    let old = read(&database)?;
    let changes = changes(&old.stored);
    let segments = segment::list(folder)?;
    let log_is_newer = segments.first().is_some_and(|first| *first > old.writes)
        && recovery::read(shared, &segments, id)?.state.now.writes
            > old.writes + changes.len() as u64;
    if !log_is_newer {
        if let Some(snapshot) = &old.stored.snapshot {
            Snapshots::new(shared).put(snapshot)?;
        }
        let path = folder.path(&segment::name(old.writes + 1));
        for first in segments {
            folder
                .remove(&segment::name(first))
                .map_err(unwritable(&path))?;
        }
        Segment::create(folder, &state(id, &old), &changes).map_err(unwritable(&path))?;
        // Users filter by this target.
        tracing::info!(
            target: "biglock::storage::disk::migration",
            "moved the contents of {} into the current format",
            database.display()
        );
    }
    let removed = folder.remove(DATABASE).and_then(|()| folder.sync());
    removed.map_err(unwritable(&database))?;
    Ok(old.dropped.filter(|_| !log_is_newer))
}

/// The state without the entries of the log.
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

/// The entries of the log, as the contents of records.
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
