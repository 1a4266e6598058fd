//! Moves the contents of a database, as earlier versions wrote it, into the log.
//!
//! The log is complete and durable before the database is deleted, so a crash leaves one of them.
//! If there are both, the move was interrupted and starts again. There are two exceptions:
//!
//! - The log has further writes. Then the deletion of the database was not durable.
//! - The database has further writes. Then an earlier version has used the folder meanwhile.

use std::path::Path;

use super::files::Folder;
use super::opening::segments;
use super::problem::{unreadable, unwritable};
use super::recovery;
use super::segment::{self, Segment};
use super::shared::Shared;
use super::snapshots::Snapshots;
use super::state::{Change, Progress, State};
use crate::StorageError;
use crate::raft::{NodeId, Position, Stored, Suffix};

/// The database in the folder of an earlier version.
pub(in crate::storage) const DATABASE: &str = "biglock.redb";

/// The size of the entries in one record, in bytes.
const RECORD: usize = 1 << 20;

/// The contents of a database.
#[derive(Debug)]
pub(in crate::storage) struct OldContents {
    /// The number of writes so far.
    pub(in crate::storage) writes: u64,
    pub(in crate::storage) stored: Stored,
    /// A sentence about an interrupted write that is not in `stored`, if there is one.
    pub(in crate::storage) dropped: Option<String>,
}

/// If the folder has a database, moves its contents into the log. `read` reads the database without
/// changing it. Returns a sentence about an interrupted write that was dropped.
///
/// # Errors
/// If the database cannot be read, nothing was changed. After any other error, the folder still has
/// all contents, and the next call starts again.
pub(super) fn migrate(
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
    let records = records(id, &old);
    let end = records.last().map_or(old.writes, |(number, _)| *number);
    let logs = segments(folder)?;
    let newer = match logs.first() {
        Some(first) if *first > old.writes => {
            recovery::read(shared, &logs, id)?.state.now.writes > end
        }
        _ => false,
    };
    if !newer {
        if let Some(snapshot) = &old.stored.snapshot {
            Snapshots::new(shared).put(snapshot)?;
        }
        let state = state(id, &old);
        write(folder, &logs, &state, &records)
            .map_err(unwritable(&folder.path(&segment::name(old.writes + 1))))?;
        tracing::info!(
            "moved the contents of {} into the current format",
            database.display()
        );
    }
    let removed = folder.remove(DATABASE).and_then(|()| folder.sync());
    removed.map_err(unwritable(&database))?;
    Ok(old.dropped.filter(|_| !newer))
}

/// Replaces these segments by one with this state and these records.
fn write(
    folder: &dyn Folder,
    logs: &[u64],
    state: &State,
    records: &[(u64, Change)],
) -> std::io::Result<()> {
    for first in logs {
        folder.remove(&segment::name(*first))?;
    }
    let mut segment = Segment::create(folder, state)?;
    let mut buffer = Vec::new();
    for (number, change) in records {
        segment.encode(&mut buffer, *number, change);
        segment.put(&mut buffer)?;
    }
    segment.finish(folder)
}

/// The state without the entries of the log.
fn state(id: NodeId, old: &OldContents) -> State {
    let snapshot = old.stored.snapshot.as_ref();
    let snapshot = snapshot.map_or(Position::default(), |snapshot| snapshot.last);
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

/// The entries of the log, as numbered records.
fn records(id: NodeId, old: &OldContents) -> Vec<(u64, Change)> {
    let log = &old.stored.log;
    let mut first = state(id, old).now.last + 1;
    let mut records = Vec::new();
    while first <= log.last().index {
        let entries = log.share(first, RECORD);
        let next = first + entries.len() as u64;
        let change = Change {
            hard_state: old.stored.hard_state,
            founders: None,
            snapshot: None,
            log: Some(Suffix { first, entries }),
        };
        records.push((old.writes + 1 + records.len() as u64, change));
        first = next;
    }
    records
}
