//! Checks a database without changing it: whether it is complete, and what opening it would drop.

#[cfg(test)]
mod tests;

use std::fs::OpenOptions;
use std::io;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use redb::backends::FileBackend;
use redb::{BackendError, Builder, StorageBackend};

use super::CACHE;
use super::records::{self, Problem};
use crate::raft::NodeId;
use crate::storage::disk::migration::OldContents;
use crate::storage::disk::problem::dropped;
use crate::storage::disk::writes::Last;

/// Reads and checks the whole database in the state in which redb would open it. After a crash this
/// includes a repair.
///
/// `last` has the numbers of the last writes, if they are known.
pub(super) fn examine(
    file: &Path,
    id: NodeId,
    last: Option<&Last>,
) -> Result<OldContents, Problem> {
    // On damage that no checksum covers, redb may panic instead of returning an error. The database
    // is not used after that.
    catch_unwind(AssertUnwindSafe(|| look(file, id, last))).unwrap_or_else(|_| {
        Err(Problem::damaged(
            "reading it failed; the cause is in the message above",
        ))
    })
}

fn look(path: &Path, id: NodeId, last: Option<&Last>) -> Result<OldContents, Problem> {
    let io = |error: io::Error| Problem::Unreadable(redb::Error::Io(error));
    // Nothing is written to the file, but redb can lock only a file that is open for writing.
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(path)
        .map_err(io)?;
    let length = file.metadata().map_err(io)?.len();
    // Redb would create a new database in a shorter file, or refuse it with a less helpful error.
    if length < Header::LENGTH as u64 {
        return Err(Problem::Unreadable(redb::Error::Corrupted(format!(
            "it has only {length} bytes"
        ))));
    }
    let below = FileBackend::new(file).map_err(|error| Problem::Unreadable(error.into()))?;
    let overlay = Overlay(Arc::new(OverlayFile {
        below,
        changes: Mutex::new(Changes {
            length,
            visible: length,
            writes: Vec::new(),
        }),
    }));
    let before = Header::read(&overlay).map_err(io)?;
    let mut database = Builder::new()
        .set_cache_size(CACHE)
        .create_with_backend(overlay.clone())
        .map_err(|error| Problem::Unreadable(error.into()))?;
    let whole = database
        .check_integrity()
        .map_err(|error| Problem::Unreadable(error.into()))?;
    if !whole {
        return Err(Problem::damaged("a checksum does not match"));
    }
    let state = records::read_state(&database, id)?;
    let stored = records::read(&database, &state)?;
    drop(database);
    let after = Header::read(&overlay).map_err(io)?;

    let acknowledged = last.map_or(0, |last| last.acknowledged);
    if state.writes < acknowledged {
        return Err(Problem::damaged(format!(
            "write {acknowledged} was acknowledged, and it has only what was there after write {}: it lost the rest, or is an old copy",
            state.writes
        )));
    }
    let went_back = before.root() != after.root();
    if went_back && !before.in_use() {
        return Err(Problem::damaged(
            "its last write is not whole, though it was closed properly",
        ));
    }
    let begun = last.filter(|last| last.begun > state.writes);
    let write = match begun {
        Some(last) => Some(format!("write {} ({})", last.begun, last.contents())),
        None => went_back.then(|| "the last write".to_owned()),
    };
    let term = state.hard_state.term;
    let dropped = write.map(|write| dropped(path, &write, term, state.last, state.writes));
    Ok(OldContents {
        writes: state.writes,
        stored,
        dropped,
    })
}

/// The first bytes of a database, as described in redb's design document: which of the two last
/// commits is the valid one, and the root of its tree of tables. Only a repair that returns to the
/// other commit changes them on opening.
struct Header([u8; Header::LENGTH]);

impl Header {
    const LENGTH: usize = 320;
    /// Bit 0: the second commit is the valid one. Bit 1: a process has the database open, or had it
    /// open when it crashed.
    const FLAGS: usize = 9;
    const COMMITS: usize = 64;
    const COMMIT: usize = 128;
    /// The root of a commit: page, checksum, length.
    const ROOT: std::ops::Range<usize> = 8..40;

    fn read(overlay: &Overlay) -> io::Result<Header> {
        let mut bytes = [0; Header::LENGTH];
        overlay.read(0, &mut bytes)?;
        Ok(Header(bytes))
    }

    fn in_use(&self) -> bool {
        self.0[Header::FLAGS] & 2 != 0
    }

    fn root(&self) -> &[u8] {
        let second = usize::from(self.0[Header::FLAGS] & 1);
        let commit = &self.0[Header::COMMITS + second * Header::COMMIT..];
        &commit[Header::ROOT]
    }
}

/// A view of a file that keeps writes in memory. The file does not change.
#[derive(Clone, Debug)]
struct Overlay(Arc<OverlayFile>);

#[derive(Debug)]
struct OverlayFile {
    below: FileBackend,
    changes: Mutex<Changes>,
}

#[derive(Debug)]
struct Changes {
    length: u64,
    /// How many bytes of the file are visible. Bytes that were cut off do not return.
    visible: u64,
    /// The writes, in order. A repair makes about a dozen.
    writes: Vec<(u64, Vec<u8>)>,
}

impl Overlay {
    fn changes(&self) -> std::sync::MutexGuard<'_, Changes> {
        self.0
            .changes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl StorageBackend for Overlay {
    fn len(&self) -> io::Result<u64> {
        Ok(self.changes().length)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let changes = self.changes();
        let end = offset + out.len() as u64;
        if end > changes.length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let below = changes.visible.clamp(offset, end) - offset;
        let (below, beyond) = out.split_at_mut(below as usize);
        self.0.below.read(offset, below)?;
        beyond.fill(0);
        for (start, bytes) in &changes.writes {
            let from = offset.max(*start);
            let to = end.min(start + bytes.len() as u64);
            if from < to {
                out[(from - offset) as usize..(to - offset) as usize]
                    .copy_from_slice(&bytes[(from - start) as usize..(to - start) as usize]);
            }
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        let mut changes = self.changes();
        changes.visible = changes.visible.min(length);
        for (start, bytes) in &mut changes.writes {
            bytes.truncate(length.saturating_sub(*start) as usize);
        }
        changes.length = length;
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.changes().writes.push((offset, data.to_vec()));
        Ok(())
    }

    fn close(&self) -> io::Result<()> {
        self.0.below.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.below.try_lock_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.below.unlock_range(start, end)
    }
}
