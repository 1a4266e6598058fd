//! The storage of a node: everything that must survive a crash.

mod disk;
mod error;
mod log_reader;
mod memory;
#[cfg(feature = "redb")]
mod redb;
#[cfg(not(feature = "redb"))]
#[path = "storage/no_redb.rs"]
mod redb;
#[cfg(feature = "redb")]
mod redb_storage;
mod snapshot_store;

pub use disk::DiskStorage;
pub use error::StorageError;
pub use log_reader::LogReader;
pub use memory::MemoryStorage;
#[cfg(feature = "redb")]
#[allow(deprecated, reason = "users of the former name still need it")]
pub use redb_storage::RedbStorage;
pub use snapshot_store::{SnapshotData, SnapshotStore};

pub use crate::raft::{Batch, Identity, Stored, Suffix};

/// What the models need to run a [`DiskStorage`] over a fake file system. It may change.
#[doc(hidden)]
pub mod disk_parts {
    pub use super::disk::files::{File, Folder};
    pub use super::disk::shared::DiskState;
    pub use super::disk::sizes::Sizes;
}

use std::sync::Arc;

use crate::Outside;

/// The storage of a node. It keeps everything that must survive a crash: the term, the vote and the
/// log ("persistent state on all servers", figure 2), the latest snapshot (section 7), and the
/// members with which the node started.
///
/// Only one thread uses it at a time, without the node's lock. Its methods may block.
pub trait Storage: Send {
    /// Returns the contents. Called once, before any other method.
    ///
    /// # Errors
    /// If they cannot be read. The node does not start.
    fn load(&mut self, outside: &Outside) -> Result<Stored, StorageError>;

    /// Writes a batch, completely or not at all, and returns when it is durable: it must survive a
    /// crash of the machine. [`Stored::apply`] defines the effect of a batch.
    ///
    /// # Errors
    /// If the batch may not be durable. The node stops, and does not call the storage again.
    fn write(&mut self, outside: &Outside, batch: Batch) -> Result<(), StorageError>;

    /// The identity of this storage: a random number that it keeps from its creation on, and the
    /// latest [`Batch::registry`]. A node calls this once, after [`load`](Storage::load). With it,
    /// the members recognise a node whose storage was lost or replaced, and refuse it. `None` by
    /// default: such a storage is not recognised.
    ///
    /// # Errors
    /// If it cannot be read, or a new one cannot be written.
    fn identity(&mut self, _: &Outside) -> Result<Option<Identity>, StorageError> {
        Ok(None)
    }

    /// Whether writing takes no noticeable time, as in memory. If so, the thread that has something
    /// to write writes it itself. Otherwise the disk thread writes, except for a change of term or
    /// vote, which the thread that made it writes.
    fn is_instant(&self) -> bool {
        false
    }

    /// The store for snapshots, if this storage has one. A node calls this once, before
    /// [`load`](Storage::load). From then on snapshots pass through the store: `load` returns the
    /// latest one without its data, with [`Stored::snapshot_length`], and a batch that names a
    /// snapshot has [`Batch::snapshot_length`].
    ///
    /// Without a call, or without a store, snapshots are passed with all their data.
    fn snapshot_store(&mut self) -> Option<Arc<dyn SnapshotStore>> {
        None
    }

    /// A reader for the log, if this storage has one. A node calls this once, before
    /// [`load`](Storage::load), and only if there is a [snapshot store](Storage::snapshot_store).
    fn log_reader(&mut self) -> Option<Arc<dyn LogReader>> {
        None
    }
}

impl<S: Storage + ?Sized> Storage for Box<S> {
    fn load(&mut self, outside: &Outside) -> Result<Stored, StorageError> {
        (**self).load(outside)
    }

    fn write(&mut self, outside: &Outside, batch: Batch) -> Result<(), StorageError> {
        (**self).write(outside, batch)
    }

    fn identity(&mut self, outside: &Outside) -> Result<Option<Identity>, StorageError> {
        (**self).identity(outside)
    }

    fn is_instant(&self) -> bool {
        (**self).is_instant()
    }

    fn snapshot_store(&mut self) -> Option<Arc<dyn SnapshotStore>> {
        (**self).snapshot_store()
    }

    fn log_reader(&mut self) -> Option<Arc<dyn LogReader>> {
        (**self).log_reader()
    }
}
