//! The steps of opening a folder: lock it, create or check its log, and replace a doubtful end.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::path::Path;

use super::files::Folder;
use super::index::Index;
use super::problem::{REPLACE, damaged, dropped, failed, unreadable};
use super::recovery::{LastRecord, Recovered};
use super::segment::{self, Segment};
use super::shared::Shared;
use super::snapshots;
use super::state::State;
use super::writes::{self, Last};
use crate::StorageError;
use crate::raft::NodeId;

/// Locked by the process that uses the folder.
const LOCK: &str = "lock";

/// Locks the folder for this process. Users may delete the lock file, because it seems to be left
/// from a crash. So the lock applies to a file of the storage, too.
pub(super) fn lock_folder(folder: &Path) -> Result<Vec<File>, StorageError> {
    // Windows would refuse the writes of the storage itself to a file that is locked here.
    let names: &[&str] = match cfg!(windows) {
        true => &[LOCK],
        false => &[LOCK, writes::FILE],
    };
    names.iter().map(|name| lock_file(folder, name)).collect()
}

fn lock_file(folder: &Path, name: &str) -> Result<File, StorageError> {
    let path = folder.join(name);
    let locked = OpenOptions::new()
        .create(true)
        .write(true)
        .truncate(false)
        .open(&path)
        .map_err(TryLockError::Error)
        .and_then(|file| file.try_lock().map(|()| file));
    match locked {
        Ok(file) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(StorageError::new(format!(
            "{} is in use: another node runs on it; stop that one, or give this one a folder of its own",
            folder.display()
        ))),
        Err(TryLockError::Error(error)) => Err(failed(
            || format!("can't lock {}", path.display()),
            "check that this user may write to the folder",
        )(error)),
    }
}

/// The first writes of all segments, in order.
pub(super) fn segments(folder: &dyn Folder) -> Result<Vec<u64>, StorageError> {
    let names = folder.names().map_err(unreadable(&folder.path("")))?;
    let first = names.iter().filter_map(|name| segment::first_write(name));
    let mut segments: Vec<u64> = first.collect();
    segments.sort_unstable();
    Ok(segments)
}

/// Creates the log of a new node. Returns the number of its first write.
pub(super) fn create(
    folder: &dyn Folder,
    id: NodeId,
    last: Option<&Last>,
) -> Result<u64, StorageError> {
    let path = folder.path(&segment::name(1));
    let names = folder.names().map_err(unreadable(&folder.path("")))?;
    let evidence = match last {
        Some(last) if last.acknowledged > 0 => Some(writes::FILE),
        // A snapshot is written after the log was created.
        _ => (names.iter().map(String::as_str)).find(|name| snapshots::is_complete(name)),
    };
    if let Some(evidence) = evidence {
        return Err(StorageError::new(format!(
            "{} is missing, but {evidence} shows that this node has written to it ({REPLACE})",
            path.display(),
        )));
    }
    let state = State::new(id);
    Segment::create(folder, &state)
        .and_then(|mut segment| segment.finish(folder))
        .map_err(failed(
            || format!("can't make {}", path.display()),
            "check that the disk has room and that this user may write to the folder",
        ))?;
    Ok(1)
}

/// Begins a segment that takes the place of the end of the last one. It repeats the record that may
/// not be durable.
pub(super) fn repeat(
    shared: &Shared,
    state: &State,
    doubtful: Option<LastRecord>,
    index: &mut Index,
) -> io::Result<Segment> {
    let folder = &*shared.folder;
    let mut before = state.clone();
    if let Some(record) = &doubtful {
        before.now = record.before;
    }
    let mut segment = Segment::create(folder, &before)?;
    if let Some(LastRecord { change, .. }) = doubtful {
        let mut buffer = Vec::new();
        segment.encode(&mut buffer, state.now.writes, &change);
        let offset = segment.put(&mut buffer)?;
        index.add(&change, segment.first, offset, shared.sizes.stride);
    }
    segment.finish(folder)?;
    Ok(segment)
}

/// Whether what follows the last record is certainly that of an earlier segment: no write has begun
/// since. So the segment can be continued, which needs no room for another one.
pub(super) fn is_left_over(read: &Recovered, last: Option<&Last>) -> bool {
    !read.has_partial_write && last.is_some_and(|last| last.begun == read.state.now.writes)
}

/// Checks that no acknowledged write is missing. Returns a sentence about a write that a crash has
/// interrupted.
pub(super) fn check(
    folder: &dyn Folder,
    read: &Recovered,
    last: Option<&Last>,
) -> Result<Option<String>, StorageError> {
    let path = folder.path(&segment::name(read.segment.first));
    let now = &read.state.now;
    let acknowledged = last.map_or(0, |last| last.acknowledged);
    if now.writes < acknowledged {
        return Err(damaged(
            &path,
            format!(
                "write {acknowledged} was acknowledged, and it has only what was there after write {}: it lost the rest, or is an old copy",
                now.writes
            ),
        ));
    }
    let begun = last.filter(|last| last.begun > now.writes);
    let cut = match begun {
        Some(last) => format!("write {} ({})", last.begun, last.contents()),
        None if read.has_partial_write => "the last write".to_owned(),
        None => return Ok(None),
    };
    let term = now.hard_state.term;
    Ok(Some(dropped(&path, &cut, term, now.last, now.writes)))
}
