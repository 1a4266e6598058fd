//! Conformance checks for a [`SnapshotStore`].

use std::io::{self, Read, SeekFrom};
use std::sync::Arc;

use bytes::Bytes;

use super::paused::{PauseLimit, Paused};
use super::violation::{Checked, Violation, failed, same};
use crate::SnapshotStore;
use crate::raft::{PartialSnapshot, Position, SnapshotHead, Term};

pub(super) const SAVES: &str = "`SnapshotStore::save` stores the data, and returns its length";
const FAILS: &str = "`SnapshotStore::save` fails if the state cannot be written";
const OPENS: &str = "`SnapshotStore::open` returns the data of a durable snapshot, at any offset";
const RECEIVES: &str = "`SnapshotStore::receive` and `complete` store the chunks of a snapshot";
const PARTIAL: &str = "`SnapshotStore::partial` returns only what was received, less than all";
const KEPT: &str = "`SnapshotStore::open` returns a snapshot intact as soon as it is complete";
const READERS: &str = "each reader has its own offset, and returns all data of its snapshot";
const FILES: &str = "`SnapshotStore::check_files` succeeds while the files exist";

/// The chunk size in bytes, deliberately not a power of two.
const CHUNK: usize = 50_000;

pub(super) fn save(store: &dyn SnapshotStore, head: &SnapshotHead, data: &[u8]) -> Checked {
    let mut head = head.clone();
    head.length = 0;
    let saved = store.save(&head, &mut |file| {
        data.chunks(CHUNK).try_for_each(|part| file.write_all(part))
    });
    same(SAVES, data.len() as u64, saved.map_err(failed(SAVES))?)
}

/// Checks that `save` fails if the callback that writes the data fails, as happens when the node
/// stops.
pub(super) fn fail_to_save(store: &dyn SnapshotStore, head: &SnapshotHead) -> Checked {
    let saved = store.save(head, &mut |file| {
        file.write_all(b"the first part")?;
        Err(io::Error::other("the node has stopped"))
    });
    same(FAILS, None, saved.ok())
}

/// Saves a snapshot, and calls `pause` halfway. Returns the length, or `None` if the state `fails`
/// after writing its data.
pub(super) fn save_with_pause(
    store: &dyn SnapshotStore,
    mut head: SnapshotHead,
    data: &[u8],
    fails: bool,
    pause: &mut dyn FnMut(),
) -> Checked<Option<u64>> {
    head.length = 0;
    // A frozen state can be written only once.
    let (mut halves, mut has_failed) = (Some(data.split_at(data.len() / 2)), false);
    let saved = store.save(&head, &mut |file| {
        let (first, second) = halves.take().unwrap_or_default();
        file.write_all(first)?;
        file.flush()?;
        pause();
        file.write_all(second)?;
        has_failed = fails;
        if fails {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    });
    if has_failed {
        same(FAILS, None, saved.ok()).map(|()| None)
    } else {
        saved.map(Some).map_err(failed(SAVES))
    }
}

/// Simulates receiving a snapshot from the leader of `term`: passes `data[first..]` to the store in
/// chunks. If `data` is the whole snapshot rather than a prefix, also finishes the transfer.
pub(super) fn receive(
    store: &dyn SnapshotStore,
    (term, head): (Term, &SnapshotHead),
    data: &[u8],
    first: usize,
) -> Checked {
    write_chunks(store, (term, head), data, first)?;
    if data.len() as u64 == head.length {
        store.complete(head).map_err(failed(RECEIVES))?;
    }
    Ok(())
}

/// Passes `data[first..]` to the store in chunks, without calling `complete`.
pub(super) fn write_chunks(
    store: &dyn SnapshotStore,
    (term, head): (Term, &SnapshotHead),
    data: &[u8],
    first: usize,
) -> Checked {
    for (offset, chunk) in (first..).step_by(CHUNK).zip(data[first..].chunks(CHUNK)) {
        let so_far = PartialSnapshot {
            term,
            head: head.clone(),
            received: offset as u64,
        };
        store.receive(&so_far, chunk).map_err(failed(RECEIVES))?;
    }
    Ok(())
}

/// Validates the `partial` snapshot that the store reports after a restart, and returns the offset
/// at which to resume. `received` is the number of bytes that the store was given before the
/// restart.
pub(super) fn resume_at(
    partial: Option<&PartialSnapshot>,
    sent: (Term, &SnapshotHead),
    received: usize,
) -> Checked<usize> {
    let Some(partial) = partial else {
        return Ok(0);
    };
    same(PARTIAL, sent, (partial.term, &partial.head))?;
    let claimed = partial.received;
    if claimed > received as u64 {
        let observed = format!("it has {claimed} bytes, but {received} were received");
        return Err(Violation::new(PARTIAL, observed));
    }
    Ok(claimed as usize)
}

/// Reads a snapshot from its beginning, and then from the middle.
pub(super) fn check_data(store: &dyn SnapshotStore, last: Position, data: &[u8]) -> Checked {
    let mut file = store.open(last).map_err(failed(OPENS))?;
    for offset in [0, data.len() / 2] {
        if offset > 0 {
            let sought = file.seek(SeekFrom::Start(offset as u64));
            sought.map_err(failed(OPENS))?;
        }
        let (expected, mut found) = (&data[offset..], Vec::new());
        file.read_to_end(&mut found).map_err(failed(OPENS))?;
        if found != expected {
            let (expected, found) = (expected.len(), found.len());
            let observed = format!(
                "from offset {offset} on, its {found} bytes are not the {expected} written"
            );
            return Err(Violation::new(OPENS, observed));
        }
    }
    Ok(())
}

pub(super) fn check_files(store: &dyn SnapshotStore) -> Checked {
    store.check_files().map_err(failed(FILES))
}

/// Reads the snapshot at `last`, which must be one of the `versions` written for that position.
pub(super) fn kept_version(
    store: &dyn SnapshotStore,
    last: Position,
    versions: &[Bytes],
) -> Checked<Bytes> {
    let (mut file, mut found) = (store.open(last).map_err(failed(KEPT))?, Vec::new());
    file.read_to_end(&mut found).map_err(failed(KEPT))?;
    let kept = versions.iter().find(|data| **data == found);
    kept.cloned().ok_or_else(|| {
        let (found, written) = (found.len(), Vec::from_iter(versions.iter().map(Bytes::len)));
        let observed = format!("its {found} bytes match no written snapshot (lengths {written:?})");
        Violation::new(KEPT, observed)
    })
}

/// A thread that has read part of a snapshot, and keeps it open.
pub(super) struct OpenReader {
    pub(super) last: Position,
    /// Returns the result of `read_with_pause`.
    thread: Paused<io::Result<Checked>>,
}

impl OpenReader {
    /// Opens the snapshot at `last`, which should contain `data`, and reads it up to `offset`.
    pub(super) fn start(
        limit: &PauseLimit,
        store: Arc<dyn SnapshotStore>,
        last: Position,
        data: Bytes,
        offset: usize,
    ) -> Checked<OpenReader> {
        let thread = Paused::start(limit, move |pause| {
            let read = read_with_pause(&*store, last, &data, offset, pause);
            // Pause after an early error too, which would otherwise look like a timeout.
            pause();
            Ok(read)
        })?;
        Ok(OpenReader { last, thread })
    }

    pub(super) fn extend(&self) {
        self.thread.extend();
    }

    /// Reads the rest. If the `current` snapshot has replaced this one, an error is accepted,
    /// because it corrupts nothing. Wrong data or an early end is never accepted.
    pub(super) fn finish(self, current: Position, limit: &mut PauseLimit) -> Checked {
        match self.thread.finish(limit)? {
            Err(_) if self.last < current => Ok(()),
            read => read.map_err(failed(OPENS))?,
        }
    }
}

/// Reads a snapshot in the three ways that a node does. Returns an I/O error if a call fails, and
/// a violation if a call returns something wrong.
fn read_with_pause(
    store: &dyn SnapshotStore,
    last: Position,
    data: &[u8],
    offset: usize,
    pause: &mut dyn FnMut(),
) -> io::Result<Checked> {
    let wrong = |observed: String| Ok(Err(Violation::new(READERS, observed)));
    let (mut file, length) = (store.open(last).map_err(io::Error::other)?, data.len());
    // A restore reads everything without seeking.
    let mut found = Vec::new();
    file.by_ref().take(offset as u64).read_to_end(&mut found)?;
    pause();
    file.read_to_end(&mut found)?;
    if found != data {
        return wrong(format!(
            "its {} bytes are not the {length} written",
            found.len()
        ));
    }
    // A backup asks for the length. An error only fails that backup, and a program may take none.
    if let Ok(end) = file.seek(SeekFrom::End(0))
        && end != length as u64
    {
        return wrong(format!(
            "`SeekFrom::End(0)` returns {end} instead of {length}"
        ));
    }
    // A leader jumps between the chunks of several followers.
    for first in [offset, 0, length - 1, offset / 2] {
        let expected = &data[first..length.min(first + 1000)];
        file.seek(SeekFrom::Start(first as u64))?;
        let found = &mut found[..expected.len()];
        file.read_exact(found)?;
        if found != expected {
            return wrong(format!("it returns other data after a seek to {first}"));
        }
    }
    Ok(Ok(()))
}
