//! Snapshots in files, for models and the simulator. The files are in memory.

use std::collections::BTreeMap;
use std::io::{self, Cursor, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use biglock::raft::{PartialSnapshot, SnapshotHead};
use biglock::{Position, SnapshotData, SnapshotStore, StorageError};
use bytes::Bytes;

/// The snapshot files of a node. Clones share them, so they survive a crash of the node.
#[derive(Clone, Debug, Default)]
pub struct SnapshotFiles(Arc<Mutex<Files>>);

#[derive(Debug, Default)]
struct Files {
    complete: BTreeMap<Position, Bytes>,
    partial: Option<(PartialSnapshot, Vec<u8>)>,
    /// The snapshots up to this index cannot be read.
    damaged: u64,
}

impl SnapshotFiles {
    /// The data of the complete snapshot that ends here.
    pub fn data(&self, last: Position) -> Option<Bytes> {
        self.files().complete.get(&last).cloned()
    }

    /// Adds a complete snapshot.
    pub fn add(&self, last: Position, data: Bytes) {
        self.files().complete.insert(last, data);
    }

    /// From now on exactly the snapshots up to this index cannot be read. With `u64::MAX`, the
    /// check of the files fails, too.
    pub fn damage_up_to(&self, index: u64) {
        self.files().damaged = index;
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
        let length = data.len() as u64;
        self.add(head.last, data.into());
        Ok(length)
    }

    fn open(&self, last: Position) -> Result<Box<dyn SnapshotData>, StorageError> {
        if last.index <= self.files().damaged {
            return Err(StorageError::new("the snapshot is damaged"));
        }
        let data = self.data(last);
        let data = data.ok_or_else(|| StorageError::new("there is no such snapshot"))?;
        Ok(Box::new(Cursor::new(data)))
    }

    fn receive(&self, so_far: &PartialSnapshot, piece: &[u8]) -> Result<(), StorageError> {
        let mut files = self.files();
        let before = files.partial.take().filter(|_| so_far.received > 0);
        let mut data = before.map_or(Vec::new(), |(_, data)| data);
        assert_eq!(
            data.len() as u64,
            so_far.received,
            "a piece does not follow those before it"
        );
        data.extend_from_slice(piece);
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
            (of.head.last, data.len() as u64),
            (head.last, head.length),
            "an incomplete snapshot is completed"
        );
        self.add(head.last, data.into());
        Ok(())
    }

    fn check_files(&self) -> Result<(), StorageError> {
        match self.files().damaged == u64::MAX {
            true => Err(StorageError::new("the files are lost")),
            false => Ok(()),
        }
    }

    fn partial(&self) -> Option<PartialSnapshot> {
        self.files()
            .partial
            .as_ref()
            .map(|(so_far, _)| so_far.clone())
    }
}
