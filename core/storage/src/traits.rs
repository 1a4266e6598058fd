//! What a node needs from its storage.

use std::io::{self, Read, Seek, Write};
use std::sync::Arc;

use biglock_lock::Outside;
use biglock_raft::{
    Batch, Entries, Identity, NodeId, PartialSnapshot, Position, SnapshotHead, Stored,
};

use super::error::StorageError;

/// The storage of a node. It keeps everything that must survive a crash: the term, the vote and the
/// log ("persistent state on all servers", figure 2), the latest snapshot (section 7), and the
/// members with which the node started.
///
/// Only one thread uses it at a time, without the node's lock. Its methods may block.
///
/// A storage receives each change as a [`Batch`], and returns the sum of them as [`Stored`].
/// [`Outside`] shows that the calling thread holds no lock, and [`codec`](biglock_base::codec)
/// turns a batch into bytes. Only `load` and `write` are required.
/// [`WithSnapshotFiles`](crate::WithSnapshotFiles) adds files for snapshots, and
/// `biglock::contract::check_storage` tests an implementation.
///
/// # Example
///
/// A storage that keeps every batch. A real one appends the bytes to a file, and syncs it.
///
/// ```
/// use biglock::{Batch, HardState, Outside, Storage, StorageError, Stored, Term, codec};
///
/// struct Journal(Vec<Vec<u8>>);
///
/// impl Storage for Journal {
///     fn load(&mut self, _: &Outside) -> Result<Stored, StorageError> {
///         let mut stored = Stored::default();
///         for record in &self.0 {
///             let damaged = |why| StorageError::new("the journal is damaged").caused_by(why);
///             stored.apply(codec::decode(record).map_err(damaged)?);
///         }
///         Ok(stored)
///     }
///
///     fn write(&mut self, _: &Outside, batch: Batch) -> Result<(), StorageError> {
///         self.0.push(codec::encode(&batch));
///         Ok(())
///     }
/// }
///
/// let (mut journal, outside) = (Journal(Vec::new()), Outside::claim("example"));
/// let hard_state = HardState { term: Term(3), voted_for: None };
/// journal.write(&outside, Batch::new(hard_state))?;
/// assert_eq!(journal.load(&outside)?.hard_state, hard_state);
/// # Ok::<(), StorageError>(())
/// ```
pub trait Storage: Send {
    /// Returns the contents. Called once, before the first write.
    ///
    /// # Errors
    /// If they cannot be read. The node does not start.
    fn load(&mut self, outside: &Outside) -> Result<Stored, StorageError>;

    /// Writes a batch, completely or not at all, and returns when it is durable: it must survive a
    /// crash of the machine. [`Stored::apply`] defines the effect of a batch.
    ///
    /// # Errors
    /// If the batch may not be durable. The node stops, and does not call the storage again.
    /// The exception is [`StorageError::no_room`] for a batch with the data of a snapshot.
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

    /// Releases the locks that keep a second storage out, as the end of the process would, and
    /// writes nothing. A node never calls this. `biglock::contract::check_storage` does, to see
    /// what a crash would leave, and then only drops this storage. By default it does nothing.
    fn release_locks(&mut self) {}

    /// The node for which this storage was opened, if it knows one.
    #[doc(hidden)]
    fn opened_for_node(&self) -> Option<NodeId> {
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

    fn release_locks(&mut self) {
        (**self).release_locks();
    }

    fn opened_for_node(&self) -> Option<NodeId> {
        (**self).opened_for_node()
    }
}

/// The snapshots of a storage that keeps them in files of their own. So a snapshot of any size
/// delays no vote, no heartbeat and no commit, and is never in memory as a whole.
///
/// A snapshot becomes the node's latest one when a [`Batch`] that names it is
/// written. Until then, and after the next one, the storage may delete it at any time when the node
/// starts again.
///
/// A node keeps the store as long as its own handle. So the store must not keep a folder locked
/// after the storage was dropped.
///
/// The methods block. Only the threads for snapshots and the apply thread call them, without the
/// node's lock, and never two of them for the same snapshot, except for `open`.
///
/// A [`SnapshotHead`] describes a snapshot, and the [`Position`] of its last entry names it.
///
/// # Example
///
/// The calls of a node that takes a snapshot and restores it:
///
/// ```
/// use std::io::Read;
/// use biglock::{DiskStorage, Members, NodeId, Position, SnapshotHead, Storage, Term, Time};
///
/// # let temporary = tempfile::tempdir()?;
/// # let folder = temporary.path();
/// let mut storage = DiskStorage::open(folder, 1)?;
/// let store = storage.snapshot_store().expect("a `DiskStorage` has one");
/// let last = Position { term: Term(1), index: 7 };
/// let members = Members::voting([NodeId(1)]);
/// let head = SnapshotHead { last, time: Time::ZERO, members, length: 0 };
/// assert_eq!(store.save(&head, &mut |file| file.write_all(b"the state"))?, 9);
///
/// let mut data = String::new();
/// store.open(last)?.read_to_string(&mut data)?;
/// assert_eq!(data, "the state");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait SnapshotStore: Send + Sync {
    /// Writes a snapshot that this node took, and returns its length when it is durable. `state`
    /// writes the data. Call it once. `head.length` is not known yet, and is 0.
    ///
    /// # Errors
    /// If it may not be durable. Nothing is left of it then, and an earlier snapshot stays. The
    /// node stops, unless the cause is [a lack of room](StorageError::no_room).
    fn save(
        &self,
        head: &SnapshotHead,
        state: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> Result<u64, StorageError>;

    /// Opens the data of a durable snapshot.
    ///
    /// # Errors
    /// If it is no longer there, or cannot be read. Then, and after an error of the data, a node
    /// that sends the snapshot takes a new one, and a node that restores it stops.
    fn open(&self, last: Position) -> Result<Box<dyn SnapshotData>, StorageError>;

    /// Writes the next chunk of a snapshot that another node sends, at offset `so_far.received`.
    /// The first chunk replaces every other partial snapshot. It need not be durable yet.
    ///
    /// # Errors
    /// If it cannot be written. After [a lack of room](StorageError::no_room), here or in
    /// `complete`, delete the partial snapshot. The node begins again later, with the first chunk.
    fn receive(&self, so_far: &PartialSnapshot, chunk: &[u8]) -> Result<(), StorageError>;

    /// Completes the snapshot whose last chunk was received, and returns when it is durable.
    ///
    /// # Errors
    /// If it may not be durable.
    fn complete(&self, head: &SnapshotHead) -> Result<(), StorageError>;

    /// The partial snapshot that an earlier run of this node left, if it can be continued. Called
    /// once, before the first `receive`. It must lack at least one byte, because only a further
    /// chunk completes it.
    fn partial(&self) -> Option<PartialSnapshot>;

    /// Checks that the files of the storage are still where the next start will look for them. A
    /// node calls this once a second, also while it is idle. By default nothing is checked.
    ///
    /// # Errors
    /// If they are lost. The node transfers its leadership, and stops.
    fn check_files(&self) -> Result<(), StorageError> {
        Ok(())
    }

    /// The node's latest notes on its decoded commands, or no bytes if they are lost. `None` if
    /// this store keeps no notes.
    #[doc(hidden)]
    fn load_command_notes(&self) -> Option<Vec<u8>> {
        None
    }

    /// Replaces those notes. They need not be durable.
    #[doc(hidden)]
    fn save_command_notes(&self, _notes: &[u8]) -> io::Result<()> {
        Ok(())
    }
}

/// The data of a stored snapshot, as [`SnapshotStore::open`] returns it. Each reader that can seek
/// implements it, such as a file or a cursor.
///
/// # Example
///
/// ```
/// use std::io::{Cursor, Read, Seek, SeekFrom};
/// use biglock::{Bytes, SnapshotData};
///
/// let mut data: Box<dyn SnapshotData> = Box::new(Cursor::new(Bytes::from("the state")));
/// // A leader reads the chunk that a follower needs next.
/// let mut chunk = [0; 5];
/// data.seek(SeekFrom::Start(4))?;
/// data.read_exact(&mut chunk)?;
/// assert_eq!(&chunk, b"state");
/// # Ok::<(), std::io::Error>(())
/// ```
pub trait SnapshotData: Read + Seek + Send {}

impl<T: Read + Seek + Send> SnapshotData for T {}

/// Reads the log of a storage while the storage writes. A node with such a reader keeps only the
/// end of its log in memory. It reads the rest for followers that lag behind.
///
/// # Example
///
/// ```
/// use biglock::{Batch, DiskStorage, Entry, HardState, Outside, Payload, Storage, Term, Time};
///
/// # let temporary = tempfile::tempdir()?;
/// # let folder = temporary.path();
/// let mut storage = DiskStorage::open(folder, 1)?;
/// let reader = storage.log_reader().expect("a `DiskStorage` has one");
/// let entry = Entry { term: Term(1), time: Time::ZERO, payload: Payload::Noop };
/// let batch = Batch::new(HardState { term: Term(1), voted_for: None });
/// storage.write(&Outside::claim("example"), batch.with_log(1, vec![entry; 5]))?;
///
/// assert_eq!(reader.entries(2, 4, usize::MAX)?.len(), 3);
/// assert_eq!(reader.entries(2, 4, 0)?.len(), 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait LogReader: Send + Sync {
    /// The entries from index `first` to `last`, up to `bytes` in total, but at least one. All of
    /// them are committed, so they never change.
    ///
    /// The storage has all entries since its latest snapshot, and those from
    /// [`Batch::keep_from`] on.
    ///
    /// # Errors
    /// If the storage no longer has the first one, or cannot read it. If it should have it, the
    /// node takes a snapshot that covers the entries, and sends that.
    fn entries(&self, first: u64, last: u64, bytes: usize) -> Result<Entries, StorageError>;
}
