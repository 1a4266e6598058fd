//! The storage on disk.
//!
//! | file | contents |
//! |---|---|
//! | `log-N.biglock` | a [segment] of the log: everything written from write N on |
//! | `log.next` | the file for the next segment, [prepared](spare) while the log is busy |
//! | `*.old` | a file that is no longer needed, and [will be overwritten](reserve) |
//! | `snapshot-I-T.biglock` | a [snapshot](snapshots) up to the entry with index I and term T |
//! | `identity.biglock` | the [identity] of the folder and of its cluster |
//! | `biglock.writes` | the [numbers](writes) of the last write that began and of the last durable one |
//! | `lock` | locked by the process that uses the folder |
//! | `biglock.redb` | the database of an earlier version, until its contents are [moved](migration) |
//!
//! Each batch is one record at the end of the log, and one sync. A snapshot is durable in its own
//! file before the record that names it is written. The log is never changed but at its end, and
//! segments are no longer needed when a snapshot covers their entries.
//!
//! The storage has [one lock](shared) and [one thread](background).
//!
//! # After a crash
//!
//! Every write was durable before the next one began, so a crash can only damage the last record.
//! It is dropped if it is not whole, unless it is known to be acknowledged. Other damage is an
//! error: an acknowledged write that is missing, or a damaged record before another one.
//!
//! If it is unknown whether the last write was acknowledged, its record may exist only in the cache
//! of the operating system: Linux keeps it there after a failed sync, and never writes it. The same
//! can be true for the blocks behind it. So the storage does not trust them, and begins a new
//! segment. The new segment repeats that record, is durable before anything relies on it, and takes
//! the place of the end of the one before.
//!
//! The disk must write a sector of 512 bytes completely or not at all.

mod background;
mod entries;
pub(super) mod files;
mod identity;
mod index;
pub(super) mod migration;
mod opening;
mod pace;
mod pieces;
pub(super) mod problem;
mod reader;
mod record;
mod recovery;
mod removal;
mod reserve;
mod segment;
pub(super) mod shared;
pub(super) mod sizes;
mod snapshots;
mod spare;
mod state;
#[cfg(test)]
mod tests;
pub(super) mod writes;

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io, mem};

use self::files::{Folder, RealFolder};
use self::index::Index;
use self::opening::{check, create, is_left_over, lock_folder, repeat, segments};
use self::problem::{failed, unreadable, unwritable};
use self::reader::Reader;
use self::segment::Segment;
use self::shared::{DiskState, Shared};
use self::sizes::Sizes;
use self::snapshots::Snapshots;
use self::state::{Change, Progress, State};
use self::writes::Writes;
use super::{LogReader, SnapshotStore, Storage};
use crate::lock::Monitor;
use crate::lock::sync::{JoinHandle, spawn};
use crate::raft::{Batch, Identity, NodeId, Stored};
use crate::{Clock, Outside, StorageError};

/// The largest buffer that is kept for the next write, in bytes.
const KEPT_BUFFER: usize = 1 << 20;

/// A storage on disk, in a folder of its own. It keeps the term, the vote, the log and the latest
/// snapshot. What it has written survives a crash of the machine.
///
/// ```
/// use biglock::DiskStorage;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let temporary = tempfile::tempdir()?;
/// # let data = temporary.path();
/// let storage = DiskStorage::open(data.join("node-1"), 1)?;
/// if let Some(dropped) = storage.dropped() {
///     println!("{dropped}");
/// }
/// # Ok(())
/// # }
/// ```
///
/// A write appends one record to a log, and syncs it with one `fdatasync`. After an error every
/// further write fails too. Opening the folder again reads what reached the disk.
///
/// **The folder is the node's memory.** A node that returns without its folder, or with an old
/// copy, may vote twice in a term and forget what it acknowledged. Its cluster refuses it if it can
/// [recognise](Storage::identity) it. Remove the node, and let it join with an empty folder.
pub struct DiskStorage {
    shared: Shared,
    writes: Writes,
    /// The durable state.
    state: State,
    segment: Segment,
    /// The first writes of all segments, in order.
    segments: Vec<u64>,
    snapshots: Snapshots,
    /// Whether snapshots pass through the [`SnapshotStore`].
    stores_snapshots: bool,
    /// The contents that were read on opening, until they are requested or outdated.
    found: Option<Stored>,
    dropped: Option<String>,
    /// The identity, once it was requested.
    identity: Option<Identity>,
    /// Whether a write has failed.
    failed: bool,
    /// The record that is being written.
    buffer: Vec<u8>,
    /// The background thread.
    thread: Option<JoinHandle>,
    /// Locked while the storage is open.
    _locks: Vec<File>,
}

impl DiskStorage {
    /// Opens the folder of a node. If the folder does not exist or is empty, creates the storage of
    /// a new node, which is durable when this returns.
    ///
    /// Reads and checks the whole log. If a crash interrupted the last write, that write is
    /// [dropped](DiskStorage::dropped).
    ///
    /// Earlier versions wrote a database, `biglock.redb`. With the feature `redb`, its contents are
    /// moved into the files of this storage, and it is deleted. Earlier versions cannot use the
    /// folder after that.
    ///
    /// # Errors
    /// If the folder cannot be created, read or written; if this or another process uses it; if it
    /// belongs to another node; if another version wrote it; if anything in it is damaged, missing,
    /// or older than what was acknowledged. Nothing in the folder is changed then. Also if the
    /// folder has a database of an earlier version, and the feature `redb` is off.
    pub fn open(
        path: impl AsRef<Path>,
        id: impl Into<NodeId>,
    ) -> Result<DiskStorage, StorageError> {
        let path = path.as_ref();
        let folder = RealFolder::make(path).map_err(failed(
            || format!("can't make the folder {}", path.display()),
            "choose a path where this user may create files",
        ))?;
        let locks = lock_folder(path)?;
        let (sizes, clock) = (Sizes::default(), Clock::monotonic());
        let mut storage = DiskStorage::open_in(Arc::new(folder), id.into(), sizes, clock)?;
        storage._locks = locks;
        storage.start_thread()?;
        Ok(storage)
    }

    /// Opens any folder, without locking it and without the background thread.
    #[doc(hidden)]
    pub fn open_in(
        folder: Arc<dyn Folder>,
        id: NodeId,
        sizes: Sizes,
        clock: Clock,
    ) -> Result<DiskStorage, StorageError> {
        let shared = Shared::new(folder.clone(), sizes, clock);
        let (mut writes, last) =
            Writes::open(folder.clone()).map_err(unreadable(&folder.path(writes::FILE)))?;
        let read = |file: &Path| super::redb::read(file, id, last.as_ref());
        let moved = migration::migrate(&shared, id, read)?;
        let mut segments = segments(&*folder)?;
        let created = segments.is_empty();
        if created {
            segments.push(create(&*folder, id, last.as_ref())?);
        }
        let mut end = recovery::read(&shared, &segments, id)?;
        let dropped = moved.or(check(&*folder, &end, last.as_ref())?);
        let torn = end.torn && !is_left_over(&end, last.as_ref());
        let acknowledged = last.map_or(0, |last| last.acknowledged);
        let found = end.stored(&shared)?;

        // Nothing was changed so far.
        if let Some(dropped) = &dropped {
            // The target of release 0.1.0, for the filters of users.
            tracing::warn!(target: "biglock::node::storage::redb", "{dropped}");
        }
        let path = folder.path(&segment::name(end.segment.first));
        let fail = unwritable(&path);
        let (state, mut index) = (end.state, end.index);
        // The process that created the latest file may have been killed before this.
        folder.sync().map_err(&fail)?;
        // No write relies on an empty segment, so its name may be in doubt, too.
        let empty = end.last.is_none() && !created;
        let doubtful = end.last.filter(|_| acknowledged < state.now.writes);
        let segment = if torn || empty || doubtful.is_some() {
            repeat(&shared, &state, doubtful, &mut index).map_err(&fail)?
        } else {
            let file = folder.open(&segment::name(end.segment.first));
            file.and_then(|file| Segment::resume(file, &end.segment, end.end))
                .map_err(&fail)?
        };
        writes.acknowledge(state.now.writes).map_err(&fail)?;
        segments.retain(|first| *first < segment.first);
        segments.push(segment.first);
        let old = take_unneeded(&mut segments, &index);
        shared.enter("set the index", |state| state.index = index);
        let _ = folder.remove(segment::UNFINISHED);
        spare::delete(&*folder);
        let snapshots = Snapshots::new(&shared);
        let remove = |names: Vec<String>| {
            names
                .iter()
                .try_for_each(|name| removal::remove(&shared, name))
        };
        let tidied = [
            reserve::delete_all(&*folder),
            reserve::keep(&shared, old).and_then(remove),
            snapshots.delete_others(state.now.snapshot),
        ];
        for error in tidied.into_iter().filter_map(Result::err) {
            removal::report(&*folder, &error);
        }
        Ok(DiskStorage {
            shared,
            writes,
            state,
            segment,
            segments,
            snapshots,
            stores_snapshots: false,
            found: Some(found),
            dropped,
            identity: None,
            failed: false,
            buffer: Vec::new(),
            thread: None,
            _locks: Vec::new(),
        })
    }

    /// Starts the background thread. Call it once.
    #[doc(hidden)]
    pub fn start_thread(&mut self) -> Result<(), StorageError> {
        let shared = self.shared.for_thread("storage");
        let thread = spawn("storage", move || background::run(&shared, true));
        self.thread = Some(thread.map_err(failed(
            || "can't start a thread".to_owned(),
            "raise the limit on threads for this user",
        ))?);
        Ok(())
    }

    /// Runs the jobs that are due, if there is no background thread.
    #[doc(hidden)]
    pub fn run_jobs(&self) {
        if self.thread.is_none() {
            background::run(&self.shared, false);
        }
    }

    /// The lock, with which a model moves the clock.
    #[doc(hidden)]
    pub fn monitor(&self) -> Arc<Monitor<DiskState>> {
        self.shared.monitor.clone()
    }

    /// Whether the folder belongs to a new node: it was created or empty when it was opened, and
    /// nothing was written since.
    pub fn is_new(&self) -> bool {
        self.state.now == Progress::default()
    }

    /// A sentence about the write that [`open`](DiskStorage::open) dropped because a crash had
    /// interrupted it, if there was one. The sentence is also logged as a warning.
    ///
    /// An interrupted write was not acknowledged. But after a power failure, the storage cannot
    /// distinguish it from an acknowledged last write that the disk has damaged. There may also be
    /// no trace of such a write.
    pub fn dropped(&self) -> Option<&str> {
        self.dropped.as_deref()
    }

    /// Writes a record, and returns its offset when it is durable.
    fn append(&mut self, change: &Change) -> io::Result<u64> {
        let folder = &*self.shared.folder;
        let number = self.state.now.writes + 1;
        self.writes.begin(number, change)?;
        self.segment.encode(&mut self.buffer, number, change);
        let is_long = self.segment.end > self.limit();
        let is_full = is_long || !self.segment.has_room(&self.buffer);
        let (prepared, is_requested) = self.shared.enter("begin a record", |state| {
            let now = state.now();
            state.load.add(now, self.buffer.len());
            let prepared = if is_full { state.spare.take() } else { None };
            (prepared, state.spare.requested().is_some())
        });
        // The next file comes soon, and an unprepared one makes writes slower.
        let waits = is_requested && self.segment.end <= self.shared.sizes.long;
        let mut next = match prepared {
            Some(file) => Some(Segment::create_in(folder, file, &self.state)?),
            None if is_long && !waits => Some(Segment::create(folder, &self.state)?),
            None => None,
        };
        if let Some(next) = &next {
            next.encode(&mut self.buffer, number, change);
        }
        let segment = next.as_mut().unwrap_or(&mut self.segment);
        let offset = segment.put(&mut self.buffer)?;
        match next {
            None => self.segment.sync()?,
            Some(mut new) => {
                new.finish(folder)?;
                self.segments.push(new.first);
                self.segment = new;
            }
        }
        self.buffer.clear();
        self.buffer.shrink_to(KEPT_BUFFER);
        self.writes.acknowledge(number)?;
        Ok(offset)
    }

    /// Shows a durable record to readers, and requests the background work that follows from it.
    fn publish(&mut self, change: &Change, offset: u64, keep_from: Option<u64>) {
        let Segment {
            first, end, length, ..
        } = self.segment;
        let sizes = &self.shared.sizes;
        let is_half_full = end >= length.min(self.limit()) / 2;
        self.shared.enter("publish a record", |state| {
            state.index.add(change, first, offset, sizes.stride);
            if is_half_full && length >= sizes.shortest_spare {
                state.spare.request((2 * length).min(sizes.longest_spare));
            }
            if let Some(last) = change.snapshot {
                let kept = keep_from.map_or(u64::MAX, |first| first.saturating_sub(1));
                state.index.drop_to(last.index.min(kept));
                let old = take_unneeded(&mut self.segments, &state.index);
                let retired = state.retired.get_or_insert_default();
                retired.segments.extend(old);
                retired.before = last;
            }
        });
    }

    /// The last segment is not continued if it is longer.
    fn limit(&self) -> u64 {
        match self.segment.snapshot == self.state.now.snapshot {
            true => self.shared.sizes.long,
            false => self.shared.sizes.long_after_snapshot,
        }
    }
}

/// Takes the segments before the first entry of the log, but never the last. Returns their names.
fn take_unneeded(segments: &mut Vec<u64>, index: &Index) -> Vec<String> {
    let oldest = index.oldest_segment().or(segments.last().copied());
    let unneeded = segments.partition_point(|first| Some(*first) < oldest);
    segments.drain(..unneeded).map(segment::name).collect()
}

impl fmt::Debug for DiskStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskStorage")
            .field("folder", &self.shared.folder)
            .field("state", &self.state)
            .field("failed", &self.failed)
            .finish_non_exhaustive()
    }
}

/// Nothing changes the folder after this, so another storage can open it.
impl Drop for DiskStorage {
    fn drop(&mut self) {
        self.shared.close();
        self.run_jobs();
        if let Some(thread) = self.thread.take() {
            thread.join();
        }
        // The files are closed without the lock.
        drop(self.shared.enter("release the files", |state| {
            let log = (mem::take(&mut state.index), state.long_record.take());
            (log, state.spare.take(), state.receiving.take())
        }));
        // The next process deletes those that are left.
        let _ = reserve::delete_all(&*self.shared.folder);
    }
}

impl Storage for DiskStorage {
    fn load(&mut self, _: &Outside) -> Result<Stored, StorageError> {
        let mut stored = match self.found.take() {
            Some(stored) => stored,
            None => recovery::read(&self.shared, &self.segments, self.state.node)?
                .stored(&self.shared)?,
        };
        if let Some(snapshot) = &mut stored.snapshot
            && !self.stores_snapshots
        {
            snapshot.data = self.snapshots.data(snapshot.last)?.into();
            stored.snapshot_length = None;
        }
        Ok(stored)
    }

    fn write(&mut self, _: &Outside, mut batch: Batch) -> Result<(), StorageError> {
        let path = self.shared.folder.path(&segment::name(self.segment.first));
        if self.failed {
            return Err(unwritable(&path)("an earlier write has failed"));
        }
        let (snapshot, stored) = (batch.snapshot.take(), batch.snapshot_length);
        let (keep_from, registry) = (batch.keep_from, batch.registry.take());
        let mut change = Change::from(batch);
        change.snapshot = snapshot.as_ref().map(|snapshot| snapshot.last);
        let next = self.state.now.after(&change).map_err(|what| {
            StorageError::new(format!(
                "{}: {what} (this is a bug in Biglock; please report it)",
                path.display()
            ))
        })?;
        self.found = None;
        self.failed = true;
        match &snapshot {
            Some(snapshot) if stored.is_some() => drop(self.snapshots.head(snapshot.last)?),
            Some(snapshot) => self.snapshots.put(snapshot)?,
            None => {}
        }
        if let Some(identity) = &mut self.identity
            && registry.is_some()
        {
            identity.registry = registry;
            identity::write(&*self.shared.folder, self.state.node, identity)
                .map_err(unwritable(&path))?;
        }
        let offset = self.append(&change).map_err(unwritable(&path))?;
        self.state.advance(&change, next);
        self.publish(&change, offset, keep_from);
        self.failed = false;
        #[cfg(test)]
        self.run_jobs();
        Ok(())
    }

    fn identity(&mut self, _: &Outside) -> Result<Option<Identity>, StorageError> {
        let identity = identity::open(&*self.shared.folder, self.state.node)?;
        self.identity = Some(identity.clone());
        Ok(Some(identity))
    }

    fn snapshot_store(&mut self) -> Option<Arc<dyn SnapshotStore>> {
        self.stores_snapshots = true;
        Some(Arc::new(Snapshots::new(
            &self.shared.for_thread("transfer"),
        )))
    }

    fn log_reader(&mut self) -> Option<Arc<dyn LogReader>> {
        let shared = self.shared.for_thread("reader");
        Some(Arc::new(Reader { shared }))
    }
}
