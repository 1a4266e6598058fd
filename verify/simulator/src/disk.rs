//! A simulated disk, on which only fsynced data is sure to survive a crash.
//!
//! A disk can also pass all accesses on to [the real storage](super::real_disk). Its own contents
//! then record what that storage has acknowledged, and must return after a crash.

use std::collections::BTreeMap;
use std::io::Read;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use biglock::raft::{Identity, StorageId};
use biglock::{
    Batch, Entries, Entry, LogReader, Outside, Position, SnapshotStore, Storage, StorageError,
    Stored, Time,
};
use bytes::Bytes;
use fastrand::Rng;

use biglock_spec::snapshot_files::{SnapshotFiles, check_room};
use biglock_spec::state_disk::StateDisk;

use super::real_disk::RealDisk;

/// The behaviour of a disk from now on.
#[derive(Clone, Debug)]
pub struct DiskFaults {
    /// How long a write and its fsync take.
    pub latency: Range<Duration>,
    /// Whether writes complete instantly, as with in-memory storage. If so, the thread that has
    /// data to write performs the write itself.
    pub instant: bool,
    /// No write completes before this time.
    pub stalled_until: Time,
    /// Whether writes fail. The data of a failed write may be on the disk or not.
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
    /// The files with the data of snapshots, if it is not in the batches. Then the log is read from
    /// the disk, too.
    files: Option<SnapshotFiles>,
    /// The state of the state machine, if that is on the disk, too.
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
    /// Whether a write of the log has failed since the last start. No further one is accepted.
    is_closed: bool,
    /// The entries up to this index cannot be read.
    damaged: u64,
    /// The length of the longest snapshot for which there is room. The log always has room, because
    /// it takes that of unfinished snapshots. A disk without any is one that fails.
    room: Option<usize>,
    /// Whether there was such a limit since the last start.
    was_full: bool,
    /// Whether the threads for snapshots wait without end, while writes of the log succeed.
    files_hang: bool,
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

    /// Records a fault of the real storage's files, because of which the node may stop.
    pub(super) fn mark_failed(&self) {
        self.contents().has_failed = true;
    }

    /// With the number of a data folder.
    pub(super) fn with_identity(self, folder: StorageId) -> Disk {
        let registry = None;
        self.contents().stored.identity = Some(Identity { folder, registry });
        self
    }

    /// A copy that later writes do not change.
    pub(super) fn backup(&self) -> Disk {
        let contents = Arc::new(Mutex::new(self.contents().clone()));
        Disk {
            contents,
            files: self.files.as_ref().map(SnapshotFiles::copy),
            state: None,
            real: None,
        }
    }

    /// The result of a write now.
    pub(super) fn works(&self) -> Result<(), StorageError> {
        let mut contents = self.contents();
        contents.has_failed |= contents.faults.fails;
        // The real storage finds out for itself, in an fsync.
        if contents.faults.fails && !self.is_real() {
            Err(StorageError::new("the simulated disk fails"))
        } else {
            Ok(())
        }
    }

    /// From now on exactly the entries and the snapshots up to these indexes cannot be read while
    /// the node runs.
    pub(super) fn damage_up_to(&self, entries: u64, snapshots: u64) {
        self.contents().damaged = entries;
        self.contents().has_failed |= entries > 0 || snapshots > 0;
        self.files
            .iter()
            .for_each(|files| files.damage_up_to(snapshots));
    }

    /// From now on a longer snapshot finds no room, also after a restart. `None` removes the limit.
    /// For the real storage, `room` is the free space for all files, including the log.
    pub(super) fn limit(&self, room: Option<usize>) {
        self.real().iter().for_each(|real| real.folder.limit(room));
        self.files.iter().for_each(|files| files.limit(room));
        let mut contents = self.contents();
        contents.room = room;
        contents.was_full |= room.is_some();
    }

    /// Begins or ends a hang of the files, as if they were on a volume of their own.
    pub(super) fn let_files_hang(&self, hang: bool) {
        self.contents().files_hang = hang;
    }

    pub(super) fn files_hang(&self) -> bool {
        self.contents().files_hang
    }

    /// Whether the room for snapshots is limited.
    pub(super) fn is_full(&self) -> bool {
        self.contents().room.is_some()
    }

    /// Whether it was limited at any time since the last start.
    pub(super) fn was_full(&self) -> bool {
        self.contents().was_full
    }

    /// Fails if this batch has the data of a snapshot, and that does not fit.
    pub(super) fn check_room(&self, batch: &Batch) -> Result<(), StorageError> {
        let length = batch
            .snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.data.len());
        check_room(self.contents().room, length)
    }

    /// Ends failures and damage, while the node is down. The real storage's files stay as they are,
    /// with any damage, and with any data that a failed fsync has left only in the page cache.
    pub(super) fn repair(&self) {
        self.damage_up_to(0, 0);
        self.change(|faults| faults.fails = false);
        self.contents().has_failed = false;
    }

    /// Deletes the files that a storage deletes when it is opened. A partial snapshot may have lost
    /// its end, which was not synced.
    pub(super) fn reopen(&self, random: &mut Rng) {
        self.contents().is_closed = false;
        self.contents().was_full = self.is_full();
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

    /// Whether the data of snapshots is in simulated or real files, instead of in the batches.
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

    /// Reads a snapshot's file for a check, which simulated damage does not affect. Returns `None`
    /// if the disk has no snapshot store.
    pub(super) fn snapshot_data(&self, last: Position) -> Option<Result<Bytes, StorageError>> {
        match self.files.as_ref().and_then(|files| files.data(last)) {
            Some(data) => Some(Ok(data)),
            None => Some(read_snapshot(&*self.store()?, last)),
        }
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current behaviour.
    pub fn faults(&self) -> DiskFaults {
        self.contents().faults.clone()
    }

    #[doc(hidden)]
    pub fn habits(&self) -> DiskFaults {
        self.faults()
    }

    /// Changes the behaviour.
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

    #[doc(hidden)]
    pub fn look<T>(&self, read: impl FnOnce(&Stored) -> T) -> T {
        self.inspect(read)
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

    /// A batch becomes durable, always as a whole.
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
    /// Checks a batch as [`DiskStorage`](biglock::DiskStorage) does.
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

    /// Keeps the entries that a reader may need. Like the real storage, this keeps whatever
    /// `keep_from` asks for, even entries that do not match the snapshot.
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
        Ok(self.contents().stored.clone())
    }

    fn write(&mut self, _: &Outside, batch: Batch) -> Result<(), StorageError> {
        if self.contents().is_closed {
            return Err(StorageError::new("an earlier write has failed"));
        }
        self.works()
            .inspect_err(|_| self.contents().is_closed = true)?;
        self.check_room(&batch)?;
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

#[cfg(test)]
mod tests {
    use biglock::raft::{Members, Snapshot};
    use biglock::{HardState, Position, Term};

    use super::*;

    fn at(index: u64) -> Position {
        let term = Term(1);
        Position { term, index }
    }

    fn naming(last: Position) -> Batch {
        let mut batch = Batch::new(HardState::default());
        batch.snapshot = Some(Snapshot {
            last,
            time: Time::ZERO,
            members: Members::default(),
            data: Default::default(),
        });
        batch.snapshot_length = Some(1);
        batch
    }

    #[test]
    fn a_write_deletes_earlier_snapshots_and_a_start_all_others() {
        let disk = Disk::default().with_files();
        let files = disk.files().unwrap();
        (1..=3).for_each(|index| files.add(at(index), "x".into()));
        let exist = || [1, 2, 3].map(|index| files.data(at(index)).is_some());
        disk.land(naming(at(2)));
        assert_eq!(exist(), [false, true, true]);
        disk.reopen(&mut Rng::with_seed(1));
        assert_eq!(exist(), [false, true, false]);
    }

    #[test]
    #[should_panic(expected = "which has no file")]
    fn a_write_cannot_name_a_missing_snapshot() {
        Disk::default().with_files().land(naming(at(1)));
    }

    #[test]
    fn after_a_failed_write_only_a_start_permits_the_next() {
        let (mut disk, outside) = (Disk::default(), Outside::claim("test"));
        let write = |disk: &mut Disk| disk.write(&outside, Batch::new(HardState::default()));
        disk.change(|disk| disk.fails = true);
        assert!(write(&mut disk).is_err());
        disk.repair();
        assert!(write(&mut disk).is_err());
        disk.reopen(&mut Rng::with_seed(1));
        assert!(write(&mut disk).is_ok());
    }
}
