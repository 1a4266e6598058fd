//! An in-memory fake of a node's snapshot files, for the loom models and the simulator.

use std::collections::BTreeMap;
use std::io::{self, Cursor, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use biglock::disk_parts::LostFiles;
use biglock::raft::{PartialSnapshot, SnapshotHead};
use biglock::{Position, SnapshotData, SnapshotStore, StorageError};
use bytes::Bytes;

/// The snapshot files of a node. Clones share them, so they survive a crash of the node.
#[derive(Clone, Debug, Default)]
pub struct SnapshotFiles(Arc<Mutex<Files>>);

#[derive(Clone, Debug, Default)]
struct Files {
    complete: BTreeMap<Position, Bytes>,
    partial: Option<(PartialSnapshot, Vec<u8>)>,
    /// The snapshots up to this index cannot be read.
    damaged: u64,
    /// What the check of the files reports.
    lost: Option<LostFiles>,
    /// The size in bytes of the largest snapshot that fits on the disk. `None` means no limit.
    space: Option<usize>,
    /// Decides what happens when a snapshot is added at the same log position as an existing one:
    /// true keeps the existing snapshot, and false overwrites it.
    keeps_first: bool,
}

/// Returns a disk-full error if a snapshot of `length` bytes exceeds the size limit `space`.
pub fn check_space(space: Option<usize>, length: usize) -> Result<(), StorageError> {
    if space.is_some_and(|space| space < length) {
        Err(StorageError::no_room("the simulated disk is full"))
    } else {
        Ok(())
    }
}

impl SnapshotFiles {
    /// The data of the complete snapshot whose last entry is `last`.
    pub fn data(&self, last: Position) -> Option<Bytes> {
        self.files().complete.get(&last).cloned()
    }

    /// Adds a complete snapshot.
    pub fn add(&self, last: Position, data: Bytes) {
        let mut files = self.files();
        if !(files.keeps_first && files.complete.contains_key(&last)) {
            files.complete.insert(last, data);
        }
    }

    /// From now on, adding a snapshot at the same log position as an existing one keeps the
    /// existing snapshot instead of overwriting it. `SnapshotStore` allows both behaviours.
    pub fn keep_first(&self) {
        self.files().keeps_first = true;
    }

    /// Makes the snapshots up to `index` unreadable, and all later ones readable. Passing
    /// `u64::MAX` damages every snapshot, and also makes the storage's health check (`check_files`)
    /// fail.
    pub fn damage_up_to(&self, index: u64) {
        self.files().damaged = index;
    }

    /// From now on, the check of the files reports a lost file of the log, or a lost snapshot.
    #[doc(hidden)]
    pub fn report_loss(&self, is_of_log: bool) {
        let mut lost = LostFiles::default();
        (lost.has_log, lost.lacks_snapshot) = (is_of_log, !is_of_log);
        self.files().lost = Some(lost);
    }

    /// Limits the size of new snapshots to `space` bytes. A larger snapshot fails with a disk-full
    /// error, and is deleted. `None` removes the limit.
    pub fn limit(&self, space: Option<usize>) {
        self.files().space = space;
    }

    /// Whether the snapshot whose last entry is `last` has been made unreadable.
    pub fn is_damaged(&self, last: Position) -> bool {
        last.index <= self.files().damaged
    }

    /// Returns an independent copy of the files, whereas `clone` shares them.
    pub fn copy(&self) -> SnapshotFiles {
        SnapshotFiles(Arc::new(Mutex::new(self.files().clone())))
    }

    /// Deletes all snapshots older than the snapshot that ends at entry `last`. Real storage does
    /// the same once a new snapshot is recorded in the log. Open files stay readable.
    pub fn delete_before(&self, last: Position) {
        self.files()
            .complete
            .retain(|other, _| other.index >= last.index);
    }

    /// Simulates the storage's cleanup at startup. It keeps only the current snapshot, which ends
    /// at entry `last`, and any newer snapshot that was partly received. The callback `synced` is
    /// given the partial snapshot's length, and returns how many of its bytes survived the crash.
    pub fn reopen(&self, last: Position, synced: impl FnOnce(usize) -> usize) {
        let mut files = self.files();
        files.complete.retain(|other, _| *other == last);
        if let Some((so_far, data)) = &mut files.partial {
            data.truncate(synced(data.len()));
            so_far.received = data.len() as u64;
        }
        let is_useless = |partial: &PartialSnapshot| {
            partial.received == 0 || partial.head.last.index <= last.index
        };
        files.partial.take_if(|(so_far, _)| is_useless(so_far));
    }

    fn files(&self) -> MutexGuard<'_, Files> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SnapshotStore for SnapshotFiles {
    fn save(
        &self,
        head: &SnapshotHead,
        state: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> Result<u64, StorageError> {
        let mut data = Vec::new();
        state(&mut data).map_err(|_| StorageError::new("the state could not be written"))?;
        check_space(self.files().space, data.len())?;
        let length = data.len() as u64;
        self.add(head.last, data.into());
        Ok(length)
    }

    fn open(&self, last: Position) -> Result<Box<dyn SnapshotData>, StorageError> {
        if self.is_damaged(last) {
            return Err(StorageError::new("the snapshot is damaged"));
        }
        let data = self.data(last);
        let data = data.ok_or_else(|| StorageError::new("there is no such snapshot"))?;
        Ok(Box::new(Cursor::new(data)))
    }

    fn receive(&self, so_far: &PartialSnapshot, chunk: &[u8]) -> Result<(), StorageError> {
        let mut files = self.files();
        let before = files.partial.take().filter(|_| so_far.received > 0);
        assert!(
            before
                .as_ref()
                .map_or(so_far.received == 0, |(known, _)| known == so_far),
            "a chunk does not follow those before it"
        );
        let mut data = before.map_or(Vec::new(), |(_, data)| data);
        data.extend_from_slice(chunk);
        check_space(files.space, data.len())?;
        let received = data.len() as u64;
        let so_far = PartialSnapshot {
            received,
            ..so_far.clone()
        };
        files.partial = Some((so_far, data));
        Ok(())
    }

    fn complete(&self, head: &SnapshotHead) -> Result<(), StorageError> {
        let (of, data) = (self.files().partial.take())
            .ok_or_else(|| StorageError::new("there is no partial snapshot"))?;
        assert_eq!(
            (&of.head, data.len() as u64),
            (head, head.length),
            "an incomplete snapshot is completed"
        );
        self.add(head.last, data.into());
        Ok(())
    }

    fn discard_partial(&self, covered: u64) {
        let partial = &mut self.files().partial;
        partial.take_if(|(so_far, _)| so_far.head.last.index <= covered);
    }

    fn check_files(&self) -> Result<(), StorageError> {
        if self.files().damaged == u64::MAX {
            Err(StorageError::new("the files are lost"))
        } else {
            Ok(())
        }
    }

    fn find_lost_files(&self) -> Result<Option<LostFiles>, StorageError> {
        self.check_files().map(|()| self.files().lost)
    }

    fn partial(&self) -> Option<PartialSnapshot> {
        self.files()
            .partial
            .as_ref()
            .map(|(so_far, _)| so_far.clone())
    }
}
