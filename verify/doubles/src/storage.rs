//! Test doubles for `Storage`: one whose contents outlive its node, a wrapper with hooks, and the
//! real storage without its thread.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use biglock::disk_parts::Sizes;
use biglock::raft::Identity;
use biglock::{
    Batch, Clock, DiskStorage, LogReader, NodeId, Outside, SnapshotStore, Storage, StorageError,
    Stored,
};

use crate::disk::FakeDisk;

/// An in-memory storage whose clones share their contents, so the data can outlive a node.
///
/// `is_instant` returns false, so writes go through the node's disk thread. The storage never
/// generates an identity; it only reports `Stored::identity`, if that is set. Likewise, a node uses
/// marks only if the contents have some.
#[derive(Clone, Debug, Default)]
pub struct SharedStorage(Arc<Mutex<Stored>>);

impl SharedStorage {
    /// A storage with these contents.
    pub fn new(stored: Stored) -> SharedStorage {
        SharedStorage(Arc::new(Mutex::new(stored)))
    }

    /// The contents. Writes wait until the guard is dropped.
    pub fn stored(&self) -> MutexGuard<'_, Stored> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Storage for SharedStorage {
    fn load(&mut self, _: &Outside) -> Result<Stored, StorageError> {
        Ok(self.stored().clone().declining_marks())
    }

    fn write(&mut self, _: &Outside, batch: Batch) -> Result<(), StorageError> {
        self.stored().apply(batch);
        Ok(())
    }

    fn identity(&mut self, _: &Outside) -> Result<Option<Identity>, StorageError> {
        Ok(self.stored().identity.clone())
    }
}

type LoadHook = dyn FnMut(&mut dyn Storage, &Outside) -> Result<Stored, StorageError> + Send;
type WriteHook = dyn FnMut(&mut dyn Storage, &Outside, Batch) -> Result<(), StorageError> + Send;

/// Wraps a storage so that a test can replace `load` and `write` with hooks. Each hook is given the
/// inner storage, and may forward the call to it.
pub struct HookedStorage {
    inner: Box<dyn Storage>,
    load: Box<LoadHook>,
    write: Box<WriteHook>,
    is_instant: bool,
    is_volatile: bool,
    has_identity: bool,
    /// Whether `snapshot_store`, `log_reader` and `release_locks` are forwarded to `inner`.
    has_files: bool,
}

impl HookedStorage {
    /// Forwards every method.
    pub fn new(inner: impl Storage + 'static) -> HookedStorage {
        HookedStorage {
            is_instant: inner.is_instant(),
            is_volatile: inner.is_volatile(),
            inner: Box::new(inner),
            load: Box::new(|inner, outside| inner.load(outside)),
            write: Box::new(|inner, outside, batch| inner.write(outside, batch)),
            has_identity: true,
            has_files: true,
        }
    }

    /// Creates a wrapper that forwards only the required methods, `load` and `write`. The optional
    /// methods behave like the `Storage` trait's default implementations.
    pub fn basic(inner: impl Storage + 'static) -> HookedStorage {
        HookedStorage {
            is_instant: false,
            is_volatile: false,
            has_identity: false,
            has_files: false,
            ..HookedStorage::new(inner)
        }
    }

    /// Replaces [`Storage::load`].
    pub fn on_load<F>(mut self, hook: F) -> HookedStorage
    where
        F: FnMut(&mut dyn Storage, &Outside) -> Result<Stored, StorageError> + Send + 'static,
    {
        self.load = Box::new(hook);
        self
    }

    /// Replaces [`Storage::write`].
    pub fn on_write<F>(mut self, hook: F) -> HookedStorage
    where
        F: FnMut(&mut dyn Storage, &Outside, Batch) -> Result<(), StorageError> + Send + 'static,
    {
        self.write = Box::new(hook);
        self
    }

    /// Sets the result of [`Storage::is_instant`].
    pub fn instant(mut self, is_instant: bool) -> HookedStorage {
        self.is_instant = is_instant;
        self
    }

    /// Sets the result of [`Storage::is_volatile`].
    pub fn volatile(mut self, is_volatile: bool) -> HookedStorage {
        self.is_volatile = is_volatile;
        self
    }

    /// Hides the identity of the inner storage.
    pub fn without_identity(mut self) -> HookedStorage {
        self.has_identity = false;
        self
    }
}

impl Storage for HookedStorage {
    fn load(&mut self, outside: &Outside) -> Result<Stored, StorageError> {
        (self.load)(&mut *self.inner, outside)
    }

    fn write(&mut self, outside: &Outside, batch: Batch) -> Result<(), StorageError> {
        (self.write)(&mut *self.inner, outside, batch)
    }

    fn identity(&mut self, outside: &Outside) -> Result<Option<Identity>, StorageError> {
        if !self.has_identity {
            return Ok(None);
        }
        self.inner.identity(outside)
    }

    fn is_instant(&self) -> bool {
        self.is_instant
    }

    fn is_volatile(&self) -> bool {
        self.is_volatile
    }

    fn snapshot_store(&mut self) -> Option<Arc<dyn SnapshotStore>> {
        self.has_files.then(|| self.inner.snapshot_store())?
    }

    fn log_reader(&mut self) -> Option<Arc<dyn LogReader>> {
        self.has_files.then(|| self.inner.log_reader())?
    }

    fn release_locks(&mut self) {
        if self.has_files {
            self.inner.release_locks();
        }
    }
}

/// A `DiskStorage` on a fake disk. It has no thread, and does its background work in `write`.
pub struct EagerStorage(pub DiskStorage);

impl EagerStorage {
    /// Opens or creates the storage of node `id`.
    pub fn open(disk: &FakeDisk, id: u64, clock: Clock) -> Result<EagerStorage, StorageError> {
        let dir = Arc::new(disk.clone());
        DiskStorage::open_in(dir, NodeId(id), Sizes::default(), clock).map(EagerStorage)
    }
}

impl Storage for EagerStorage {
    fn load(&mut self, outside: &Outside) -> Result<Stored, StorageError> {
        self.0.load(outside)
    }

    fn write(&mut self, outside: &Outside, batch: Batch) -> Result<(), StorageError> {
        self.0.write(outside, batch).inspect(|()| self.0.run_jobs())
    }

    fn identity(&mut self, outside: &Outside) -> Result<Option<Identity>, StorageError> {
        self.0.identity(outside)
    }

    fn snapshot_store(&mut self) -> Option<Arc<dyn SnapshotStore>> {
        self.0.snapshot_store()
    }

    fn log_reader(&mut self) -> Option<Arc<dyn LogReader>> {
        self.0.log_reader()
    }
}
