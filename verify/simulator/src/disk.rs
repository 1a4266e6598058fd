//! A simulated disk, on which only fsynced data is sure to survive a crash.
//!
//! A disk can also forward all I/O to [the real storage](super::real_disk). The simulated contents
//! then serve as a reference: they record what the real storage has acknowledged, and therefore
//! what it must load after a crash.

use std::collections::BTreeMap;
use std::io::Read;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use biglock::raft::{Identity, Marks, StorageId};
use biglock::{
    Batch, Entries, Entry, LogReader, Outside, Position, SnapshotStore, Storage, StorageError,
    Stored, Time,
};
use bytes::Bytes;
use fastrand::Rng;

use biglock_spec::snapshot_files::{SnapshotFiles, check_space};
use biglock_spec::state_disk::StateDisk;

use super::real_disk::RealDisk;

/// The latency and faults of a simulated disk. A test can change them during a run.
#[derive(Clone, Debug)]
pub struct DiskFaults {
    /// How long a write and its fsync take.
    pub latency: Range<Duration>,
    /// Whether writes complete instantly, as with in-memory storage. If so, the thread that has
    /// data to write performs the write itself.
    pub instant: bool,
    /// No write completes before this time.
    pub stalled_until: Time,
    /// Whether writes fail. A failed write may or may not have reached the disk.
    pub fails: bool,
}

impl Default for DiskFaults {
    /// A good disk: 0.1 to 2 ms per write.
    fn default() -> DiskFaults {
        DiskFaults {
            latency: Duration::from_micros(100)..Duration::from_millis(2),
            instant: false,
            stalled_until: Time::ZERO,
            fails: false,
        }
    }
}

/// A simulated disk, which holds the data that survives a crash. Clones share the data.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    contents: Arc<Mutex<Contents>>,
    /// Simulated snapshot files. If set, the disk also supports reading log entries back. If
    /// `None`, a simulated disk gets the snapshot data as part of a `Batch`.
    files: Option<SnapshotFiles>,
    /// The state machine's persistent state, if the node runs an on-disk state machine.
    pub(super) state: Option<StateDisk>,
    real: Option<Arc<Mutex<RealDisk>>>,
}

#[derive(Clone, Debug, Default)]
struct Contents {
    stored: Stored,
    /// All entries that a [`LogReader`] may read.
    entries: BTreeMap<u64, Entry>,
    faults: DiskFaults,
    writes: u64,
    /// Whether a write has failed or data was damaged since the last repair.
    has_failed: bool,
    /// Whether a log write has failed since the node last started. If so, all further writes fail.
    is_closed: bool,
    /// The entries up to this index cannot be read.
    damaged: u64,
    /// The size of the largest snapshot that fits, in bytes, or `None` for no limit. Log writes are
    /// exempt, because a storage frees space for the log by deleting unfinished snapshots. To
    /// simulate a disk that is too full even for the log, use `DiskFaults::fails`.
    space: Option<usize>,
    /// Whether `space` has been limited at any time since the node last started.
    was_full: bool,
    /// Whether the I/O of the snapshot and transfer threads hangs. Log writes are not affected.
    files_hang: bool,
    /// The throughput of log writes, in bytes per second. `None` if their size does not matter.
    throughput: Option<u64>,
    /// Marks from a few writes ago, if a crash may bring them back. Marks are not fsynced.
    older_marks: Option<Marks>,
}

impl Disk {
    /// An empty disk.
    pub fn new(faults: DiskFaults) -> Disk {
        let contents = Contents {
            faults,
            ..Contents::default()
        };
        Disk {
            contents: Arc::new(Mutex::new(contents)),
            files: None,
            state: None,
            real: None,
        }
    }

    /// Makes the disk store snapshots in files and support reading the log back.
    pub fn with_files(mut self) -> Disk {
        self.files = Some(SnapshotFiles::default());
        self
    }

    /// Makes the disk use the real storage, which must hold `stored`.
    pub(super) fn with_real(mut self, real: RealDisk, stored: Stored) -> Disk {
        self.real = Some(Arc::new(Mutex::new(real)));
        self.set_stored(stored);
        self
    }

    pub(super) fn is_real(&self) -> bool {
        self.real.is_some()
    }

    pub(super) fn real(&self) -> Option<MutexGuard<'_, RealDisk>> {
        let real = self.real.as_ref()?;
        Some(real.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Records what the real storage has loaded.
    pub(super) fn set_stored(&self, stored: Stored) {
        self.contents().stored = stored;
    }

    /// Records that a fault was injected into the real storage's files, so the node is allowed to
    /// stop.
    pub(super) fn mark_failed(&self) {
        self.contents().has_failed = true;
    }

    /// Gives the disk a data directory ID. The disk does not belong to a cluster yet.
    pub(super) fn with_identity(self, folder: StorageId) -> Disk {
        let registry = None;
        self.contents().stored.identity = Some(Identity { folder, registry });
        self
    }

    /// Makes the disk keep marks. If `is_lossy`, a crash may undo their latest updates.
    pub(super) fn with_marks(self, is_lossy: bool) -> Disk {
        self.contents().stored.set_marks(Some(Marks::default()));
        self.contents().older_marks = is_lossy.then(Marks::default);
        self
    }

    /// A copy that later writes do not change, like a disk snapshot.
    pub(super) fn backup(&self) -> Disk {
        let contents = Arc::new(Mutex::new(self.contents().clone()));
        Disk {
            contents,
            files: self.files.as_ref().map(SnapshotFiles::copy),
            state: None,
            real: None,
        }
    }

    /// Like [`backup`](Disk::backup), but the storage reports that it is a copy.
    pub(super) fn file_copy(&self) -> Disk {
        let copy = self.backup();
        copy.contents().stored.is_copy = true;
        copy
    }

    /// Returns an error if writes are currently set to fail, and records that failure.
    pub(super) fn works(&self) -> Result<(), StorageError> {
        let mut contents = self.contents();
        contents.has_failed |= contents.faults.fails;
        // With the real storage, the error comes from an fsync on the fake file system instead.
        if contents.faults.fails && !self.is_real() {
            Err(StorageError::new("the simulated disk fails"))
        } else {
            Ok(())
        }
    }

    /// Simulates corruption: a running node can no longer read the log entries up to index
    /// `entries`, or the snapshots up to index `snapshots`. Replaces any earlier damage, so zero
    /// means none.
    pub(super) fn damage_up_to(&self, entries: u64, snapshots: u64) {
        self.contents().damaged = entries;
        self.contents().has_failed |= entries > 0 || snapshots > 0;
        self.files
            .iter()
            .for_each(|files| files.damage_up_to(snapshots));
    }

    /// Simulates a nearly full disk: snapshots larger than `space` bytes no longer fit, even after
    /// a restart. `None` removes the limit. For the real storage, `space` is the free space for all
    /// files, including the log.
    pub(super) fn limit(&self, space: Option<usize>) {
        self.real().iter().for_each(|real| real.dir.limit(space));
        self.files.iter().for_each(|files| files.limit(space));
        let mut contents = self.contents();
        contents.space = space;
        contents.was_full |= space.is_some();
    }

    /// Limits the throughput of log writes that begin from now on.
    pub(super) fn limit_throughput(&self, bytes_per_second: u64) {
        self.contents().throughput = Some(bytes_per_second);
    }

    /// How long the entries of `batch` take to write, in addition to the disk's latency.
    pub(super) fn time_to_write(&self, batch: &Batch) -> Duration {
        let Some(throughput) = self.contents().throughput else {
            return Duration::ZERO;
        };
        let entries = batch.log.iter().flat_map(|log| &log.entries);
        let bytes: usize = entries.map(Entry::size).sum();
        Duration::from_nanos(bytes as u64 * 1_000_000_000 / throughput)
    }

    /// Sets whether the I/O of the snapshot and transfer threads hangs. Log writes continue, as if
    /// the log were on a separate volume.
    pub(super) fn let_files_hang(&self, hang: bool) {
        self.contents().files_hang = hang;
    }

    pub(super) fn files_hang(&self) -> bool {
        self.contents().files_hang
    }

    /// Whether the disk space for snapshots is currently limited.
    pub(super) fn is_full(&self) -> bool {
        self.contents().space.is_some()
    }

    /// Whether the disk space has been limited at any time since the node last started.
    pub(super) fn was_full(&self) -> bool {
        self.contents().was_full
    }

    /// Fails if the batch contains snapshot data that does not fit on the disk.
    pub(super) fn check_space(&self, batch: &Batch) -> Result<(), StorageError> {
        let length = batch
            .snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.data.len());
        check_space(self.contents().space, length)
    }

    /// Clears the simulated write failures and corruption. Call this while the node is down.
    ///
    /// The real storage's files are not repaired: they keep any corruption, and data that a failed
    /// fsync left only in the page cache is still not durable.
    pub(super) fn repair(&self) {
        self.damage_up_to(0, 0);
        self.change(|faults| faults.fails = false);
        self.contents().has_failed = false;
    }

    /// Simulates opening the storage when a node starts. Deletes the snapshot files that the log
    /// does not refer to. It may truncate a partly received snapshot and bring back older marks,
    /// because neither was fsynced.
    pub(super) fn reopen(&self, random: &mut Rng) {
        self.contents().is_closed = false;
        self.contents().was_full = self.is_full();
        let older_marks = self.contents().older_marks;
        if older_marks.is_some() && random.u8(..4) == 0 {
            self.contents().stored.set_marks(older_marks);
        }
        if let Some(files) = &self.files {
            let last = self.inspect(|stored| stored.log.before());
            files.reopen(last, |length| length.min(random.usize(..=4 * length)));
        }
    }

    /// Whether a write has failed or data was damaged since the last repair.
    pub(super) fn has_failed(&self) -> bool {
        self.contents().has_failed
    }

    /// The simulated snapshot files, if this disk has such files.
    pub(super) fn files(&self) -> Option<&SnapshotFiles> {
        self.files.as_ref()
    }

    /// Whether snapshot data is kept in files, simulated or real, instead of being part of a
    /// `Batch`.
    pub(super) fn has_store(&self) -> bool {
        self.files.is_some() || self.is_real()
    }

    /// The snapshot store of the running node, if it has one.
    pub(super) fn store(&self) -> Option<Arc<dyn SnapshotStore>> {
        match self.real() {
            Some(mut real) => real.storage().snapshot_store(),
            None => Some(Arc::new(self.files.clone()?)),
        }
    }

    /// Reads a snapshot's file for the simulator's own checks, bypassing any simulated corruption.
    /// Returns `None` if the disk has no snapshot store.
    pub(super) fn snapshot_data(&self, last: Position) -> Option<Result<Bytes, StorageError>> {
        match self.files.as_ref().and_then(|files| files.data(last)) {
            Some(data) => Some(Ok(data)),
            None => Some(read_snapshot(&*self.store()?, last)),
        }
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The disk's current latency and faults.
    pub fn faults(&self) -> DiskFaults {
        self.contents().faults.clone()
    }

    /// Changes the disk's latency or faults.
    pub fn change(&self, change: impl FnOnce(&mut DiskFaults)) {
        let mut contents = self.contents();
        let failed = contents.faults.fails;
        change(&mut contents.faults);
        let fails = contents.faults.fails;
        if let Some(mut real) = self.real().filter(|_| fails != failed) {
            real.let_fsyncs_fail(fails);
            contents.has_failed |= fails;
        }
    }

    /// Reads the durable data.
    pub fn inspect<T>(&self, read: impl FnOnce(&Stored) -> T) -> T {
        read(&self.contents().stored)
    }

    /// The size of the durable entries and snapshot, in bytes.
    pub fn bytes(&self) -> usize {
        self.inspect(|stored| {
            let stored_apart = stored.snapshot_length.unwrap_or_default() as usize;
            let here = stored.snapshot.as_ref().map_or(0, |s| s.data.len());
            stored.log.bytes() + here + stored_apart
        })
    }

    /// How many writes became durable.
    pub fn writes(&self) -> u64 {
        self.contents().writes
    }

    /// Makes a batch durable, atomically.
    pub(super) fn land(&self, batch: Batch) {
        let mut contents = self.contents();
        contents.check_fit(&batch);
        if let Some(files) = &self.files {
            contents.keep_entries(&batch);
            if let Some(last) = batch.snapshot.as_ref().map(|snapshot| snapshot.last) {
                assert!(
                    batch.snapshot_length.is_none() || files.data(last).is_some(),
                    "a write names the snapshot of {last:?}, which has no file"
                );
                files.delete_before(last);
            }
        }
        if contents.older_marks.is_some() && contents.writes.is_multiple_of(32) {
            contents.older_marks = contents.stored.marks();
        }
        contents.stored.apply(batch);
        contents.writes += 1;
    }
}

/// Reads all data of the snapshot that ends at `last`.
pub(super) fn read_snapshot(
    store: &dyn SnapshotStore,
    last: Position,
) -> Result<Bytes, StorageError> {
    let mut data = Vec::new();
    let read = store.open(last)?.read_to_end(&mut data);
    read.map_err(|error| StorageError::of_read(&error))?;
    Ok(data.into())
}

impl Contents {
    /// Checks that a batch neither moves the snapshot backwards nor leaves a gap in the log.
    /// [`DiskStorage`](biglock::DiskStorage) makes the same checks.
    fn check_fit(&self, batch: &Batch) {
        let (before, mut last) = (self.stored.log.before().index, self.stored.log.last().index);
        if let Some(index) = batch.snapshot.as_ref().map(|snapshot| snapshot.last.index) {
            assert!(
                index >= before.max(1),
                "a write replaces the snapshot up to entry {before} by one up to entry {index}"
            );
            last = last.max(index);
        }
        if let Some(first) = batch.log.as_ref().map(|log| log.first) {
            assert!(
                (1..=last + 1).contains(&first),
                "a write has entry {first}, which cannot follow entry {last}"
            );
        }
    }

    /// Applies a batch to the entries that a `LogReader` can read. Like the real storage, this
    /// keeps everything from `batch.keep_from` onwards, even entries that conflict with the
    /// snapshot.
    fn keep_entries(&mut self, batch: &Batch) {
        if let Some(snapshot) = &batch.snapshot {
            let first = batch.keep_from.unwrap_or(snapshot.last.index + 1);
            self.entries = self.entries.split_off(&first);
        }
        if let Some(log) = &batch.log {
            self.entries.split_off(&log.first);
            let entries = (log.first..).zip(log.entries.iter().cloned());
            self.entries.extend(entries);
        }
    }
}

impl LogReader for Disk {
    fn entries(&self, first: u64, last: u64, bytes: usize) -> Result<Entries, StorageError> {
        if let Some(reader) = self.real().and_then(|mut real| real.storage().log_reader()) {
            return reader.entries(first, last, bytes);
        }
        let contents = self.contents();
        if first <= contents.damaged {
            return Err(StorageError::new("these entries are damaged"));
        }
        if !contents.entries.contains_key(&first) {
            return Err(StorageError::new("these entries are no longer there"));
        }
        let mut left = bytes;
        let found = contents.entries.range(first..=last).enumerate();
        let found = found.take_while(|(nth, (_, entry))| {
            let fits = entry.size() <= left;
            left = left.saturating_sub(entry.size());
            *nth == 0 || fits
        });
        Ok(found.map(|(_, (_, entry))| entry.clone()).collect())
    }
}

impl Storage for Disk {
    fn load(&mut self, _: &Outside) -> Result<Stored, StorageError> {
        Ok(self.contents().stored.clone().declining_marks())
    }

    fn write(&mut self, _: &Outside, batch: Batch) -> Result<(), StorageError> {
        if self.contents().is_closed {
            return Err(StorageError::new("an earlier write has failed"));
        }
        self.works()
            .inspect_err(|_| self.contents().is_closed = true)?;
        self.check_space(&batch)?;
        let written = self.real().map(|mut real| real.write(&batch));
        if let Some(Err(error)) = written {
            self.contents().has_failed |= self.is_full();
            return Err(error);
        }
        self.land(batch);
        Ok(())
    }

    fn is_instant(&self) -> bool {
        self.contents().faults.instant
    }
}
