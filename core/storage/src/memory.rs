//! The storage in memory.

use biglock_lock::Outside;
use biglock_raft::{Batch, Stored};

use super::{Storage, StorageError};

/// In-memory storage, for tests, benchmarks and models. It is
/// [volatile](Storage::is_volatile): a majority of the initial members bootstraps a cluster, and a
/// node that restarts empty catches up under the next leader. **Such a node may vote twice in a
/// term, and lose acknowledged writes.**
///
/// A clone is a separate copy, and gets none of the later writes. So a test that restarts a node
/// needs a [`DiskStorage`](crate::DiskStorage) in a temporary directory.
#[derive(Clone, Debug, Default)]
pub struct MemoryStorage {
    stored: Stored,
}

impl MemoryStorage {
    /// An empty storage.
    pub fn new() -> MemoryStorage {
        MemoryStorage::default()
    }
}

impl Storage for MemoryStorage {
    fn load(&mut self, _: &Outside) -> Result<Stored, StorageError> {
        Ok(self.stored.clone().declining_marks())
    }

    fn write(&mut self, _: &Outside, batch: Batch) -> Result<(), StorageError> {
        self.stored.apply(batch);
        Ok(())
    }

    fn is_instant(&self) -> bool {
        true
    }

    fn is_volatile(&self) -> bool {
        true
    }
}
