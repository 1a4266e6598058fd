//! The replicated state of the user.

use std::error::Error as StdError;
use std::io::{self, Read, Write};
use std::sync::Arc;

use biglock_storage::means_no_room;
use bytes::Bytes;
use thiserror::Error;

use crate::{StorageError, Time};

/// The replicated state. Every node applies the same commands in the same order (section 2).
///
/// Only one thread uses it at a time, without the node's lock. Its methods may take long; only the
/// callers that wait for its replies wait. To read the state from other threads, share its contents
/// (`Arc<Mutex<..>>`) and call [`Node::read_barrier`](crate::Node::read_barrier) before each read,
/// as [`kv::KvStore`](crate::kv::KvStore) does.
///
/// If it panics, the node stops. If one call does not return within a second, the node
/// [reports](crate::StatusDetails::apply_blocked) that, and its callers wait on.
///
/// A query that panics while it holds a [`Mutex`](std::sync::Mutex) of std poisons it, and
/// `lock().unwrap()` in `apply` then stops the node. If queries change nothing, write
/// `lock().unwrap_or_else(PoisonError::into_inner)` everywhere. Under `panic = "abort"`, any panic
/// ends the process, also that of a query.
///
/// ```
/// use biglock::{Applied, RestoreError, StateMachine};
/// use bytes::Bytes;
///
/// /// Counts the commands, and replies with the count.
/// struct Counter(u64);
///
/// impl StateMachine for Counter {
///     fn apply(&mut self, _: Applied, _command: &[u8]) -> Bytes {
///         self.0 += 1;
///         self.0.to_string().into()
///     }
///
///     fn snapshot(&mut self) -> Bytes {
///         Bytes::copy_from_slice(&self.0.to_be_bytes())
///     }
///
///     fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
///         let bytes = snapshot.try_into().map_err(|_| RestoreError::new("expected 8 bytes"))?;
///         self.0 = u64::from_be_bytes(bytes);
///         Ok(())
///     }
/// }
///
/// # use biglock::{Config, LocalNetwork, MemoryStorage, Node};
/// # let (config, transport) = (Config::new(1, [1]), LocalNetwork::new().transport(1));
/// let node = Node::start(config, MemoryStorage::new(), transport, Counter(0))?;
/// # node.wait_for_leader(std::time::Duration::from_secs(10))?;
/// assert_eq!(node.propose("count")?.wait()?, "1");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Batches and failures
///
/// The node applies commands in batches: it calls [`try_apply`](StateMachine::try_apply) for each
/// command, and then [`end_batch`](StateMachine::end_batch). Replies and read barriers wait until
/// that has returned. A restored snapshot is a batch of its own. Snapshots are taken between
/// batches.
///
/// If a method returns an error, the node stops, and calls no further method. So an error is for a
/// failure of this machine, such as a full disk. A command that is invalid on every node needs a
/// reply instead, or it stops them all.
///
/// The exception is a snapshot that finds no room: its error is, or is caused by, an [`io::Error`]
/// of the kind `StorageFull`, `QuotaExceeded` or `FileTooLarge`. The node abandons that snapshot,
/// and continues. So such a failure must leave the state as it was, and no file behind.
///
/// # A state on disk
///
/// A state machine that keeps its state across restarts makes each batch one transaction. In that
/// transaction it stores the [`Bookmark`] of the batch, and it returns the stored ones from
/// [`bookmarks`](StateMachine::bookmarks). The node then continues after the last stored batch, and
/// its client sessions have the same replies as before.
///
/// The transaction must be atomic, but it need not be synced. If a crash undoes the last batches,
/// the node applies them again.
///
/// ```
/// use std::io::Write;
///
/// use biglock::{Applied, Bookmark, BoxError, Bytes, RestoreError, StateMachine, codec};
///
/// /// Counts the commands. Its "transaction" replaces one small file.
/// struct Counter {
///     count: u64,
///     bookmarks: Vec<Bytes>,
///     path: std::path::PathBuf,
/// }
///
/// impl StateMachine for Counter {
///     fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
///         if self.path.try_exists()? {
///             (self.count, self.bookmarks) = codec::decode(&std::fs::read(&self.path)?)?;
///         }
///         Ok(Some(self.bookmarks.clone()))
///     }
///
///     fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
///         if bookmark.replaces_earlier {
///             self.bookmarks.clear();
///         }
///         self.bookmarks.push(bookmark.bytes.clone());
///         let new = self.path.with_extension("new");
///         let mut file = std::fs::File::create(&new)?;
///         file.write_all(&codec::encode(&(self.count, &self.bookmarks)))?;
///         file.sync_all()?; // the contents before the name
///         drop(file);
///         Ok(std::fs::rename(new, &self.path)?)
///     }
///
///     // `apply`, `snapshot` and `restore` are as above.
/// #   fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
/// #       self.count += 1;
/// #       self.count.to_string().into()
/// #   }
/// #   fn snapshot(&mut self) -> Bytes { codec::encode(&self.count).into() }
/// #   fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
/// #       self.count = codec::decode(snapshot).map_err(|_| RestoreError::new("no count"))?;
/// #       Ok(())
/// #   }
/// }
/// # use biglock::{Config, DiskStorage, LocalNetwork, Node};
/// # let folder = tempfile::tempdir()?;
/// # for expected in ["1", "2"] {
/// #     let path = folder.path().join("count");
/// #     let counter = Counter { count: 0, bookmarks: Vec::new(), path };
/// #     let storage = DiskStorage::open(folder.path().join("log"), 1)?;
/// #     let transport = LocalNetwork::new().transport(1);
/// #     let node = Node::start(Config::new(1, [1]), storage, transport, counter)?;
/// #     node.wait_for_leader(std::time::Duration::from_secs(10))?;
/// #     assert_eq!(node.propose("count")?.wait()?, expected);
/// # }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait StateMachine: Send {
    /// Applies one committed command, and returns the reply for the caller that proposed it. **It
    /// must be deterministic**: the same commands must produce the same states and replies on every
    /// node. So do not use a clock (use `at.time`), random numbers, or the order of a hash map.
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes;

    /// Whether applying a command takes no noticeable time, as in a map in memory. A node does not
    /// depend on it: the apply thread runs all code of a state machine, so that no code of yours
    /// delays a vote or a heartbeat. Models leave out the apply thread if this is true, and so
    /// search fewer interleavings.
    fn is_instant(&self) -> bool {
        false
    }

    /// The whole state as bytes, which [`restore`](StateMachine::restore) can read on any node.
    fn snapshot(&mut self) -> Bytes;

    /// Replaces the state with that of a snapshot.
    ///
    /// # Errors
    /// If the snapshot cannot be read. The node stops, because it cannot continue without its
    /// state.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError>;

    /// Freezes the state for a snapshot. Another thread writes the frozen state while this state
    /// machine applies further commands. Implement it for a large state, with a map whose copies
    /// are cheap or with copy-on-write; commands wait until this method returns.
    ///
    /// By default it is [`snapshot`](StateMachine::snapshot), which holds the whole snapshot in
    /// memory. A node with [`DiskStorage`](crate::DiskStorage) calls `freeze`; one with
    /// [`MemoryStorage`](crate::MemoryStorage) calls `snapshot`. Both must use the same format.
    fn freeze(&mut self) -> Box<dyn FrozenState> {
        match self.try_snapshot() {
            Ok(snapshot) => Box::new(snapshot),
            Err(why) => Box::new(FailedSnapshot(Some(why))),
        }
    }

    /// As [`restore`](StateMachine::restore), but reads the snapshot as a stream. By default it
    /// reads the whole snapshot into memory and calls `restore`.
    ///
    /// # Errors
    /// If the snapshot cannot be read. The node stops then.
    fn restore_from(&mut self, snapshot: &mut dyn Read) -> Result<(), RestoreError> {
        let mut whole = Vec::new();
        let read = snapshot.read_to_end(&mut whole);
        read.map_err(RestoreError::unreadable)?;
        self.restore(&whole)
    }

    /// As [`apply`](StateMachine::apply), which it calls by default, but it can fail. The node
    /// calls only this method.
    ///
    /// # Errors
    /// If this machine cannot apply the command. The node stops, and does not end the batch.
    fn try_apply(&mut self, at: Applied, command: &[u8]) -> Result<Bytes, BoxError> {
        Ok(self.apply(at, command))
    }

    /// Ends a batch: the commands since the last call, or a restored snapshot. When it returns,
    /// readers of the state must see the batch. A batch may have no command, and its bounds differ
    /// from node to node, so neither the state nor a reply may depend on them.
    ///
    /// A [state on disk](StateMachine#a-state-on-disk) stores `bookmark` and commits here.
    ///
    /// # Errors
    /// If the batch may be incomplete. The node stops, and gives no reply from the batch.
    fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
        let _ = bookmark;
        Ok(())
    }

    /// The [bytes](Bookmark::bytes) of the bookmarks that are stored with the state, in the order
    /// of their indexes. They show up to which entry the state is durable. The list is
    /// empty for a new state on disk. `None`, the default, means that the state is in memory.
    ///
    /// [`Node::start`](crate::Node::start) calls it once, before any command.
    ///
    /// # Errors
    /// If they cannot be read. The node does not start.
    fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        Ok(None)
    }

    /// As [`snapshot`](StateMachine::snapshot), which it calls by default, but it can fail. The
    /// node and the default of [`freeze`](StateMachine::freeze) call only this method.
    ///
    /// # Errors
    /// If the state cannot be read. The node keeps its log and its earlier snapshot. It stops,
    /// unless the cause is a [full disk](StateMachine#batches-and-failures).
    fn try_snapshot(&mut self) -> Result<Bytes, BoxError> {
        Ok(self.snapshot())
    }

    /// As [`freeze`](StateMachine::freeze), which it calls by default, but it can fail. The node
    /// calls only this method.
    ///
    /// # Errors
    /// As [`try_snapshot`](StateMachine::try_snapshot).
    fn try_freeze(&mut self) -> Result<Box<dyn FrozenState>, BoxError> {
        Ok(self.freeze())
    }

    /// Whether it has code that could hold up the thread that calls it. Only `()` has none.
    #[doc(hidden)]
    fn has_code(&self) -> bool {
        true
    }
}

/// The end of a batch. A [state on disk](StateMachine#a-state-on-disk) stores it together with the
/// changes of that batch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Bookmark {
    /// The index of the last entry of the batch. It is higher than that of each stored bookmark.
    pub index: u64,
    /// What the node needs to continue here: the position in the log, the identity of the cluster,
    /// and the client sessions or their changes. Empty for a state in memory.
    pub bytes: Bytes,
    /// Whether the earlier bookmarks are no longer needed. Delete them in the same transaction.
    pub replaces_earlier: bool,
}

impl Bookmark {
    /// The bookmark for a state in memory.
    pub(crate) fn empty(index: u64) -> Bookmark {
        Bookmark {
            index,
            bytes: Bytes::new(),
            replaces_earlier: true,
        }
    }
}

/// The state of a [`StateMachine`] at one log index. It does not change any more.
///
/// ```
/// use std::io::{self, Write};
/// use std::sync::Arc;
///
/// /// The lines of a state machine. `freeze` clones the list, which copies no text.
/// struct FrozenLines(Vec<Arc<str>>);
///
/// impl biglock::FrozenState for FrozenLines {
///     fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
///         self.0.drain(..).try_for_each(|line| writeln!(output, "{line}"))
///     }
/// }
/// # let mut output = Vec::new();
/// # biglock::FrozenState::write_to(&mut FrozenLines(vec!["a".into(), "b".into()]), &mut output)?;
/// # assert_eq!(output, b"a\nb\n");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait FrozenState: Send {
    /// Writes the whole state, in the format that [`StateMachine::restore`] reads. The output may
    /// block on a disk, so write it part by part instead of building it in memory.
    ///
    /// A node calls it once. So it may release each part that it has written. As long as this view
    /// keeps a part, the state machine needs memory for another copy of all that it changes there.
    ///
    /// # Errors
    /// Those of `output`, or if the state cannot be read. The node stops, and reports a failure of
    /// the storage in the first case, and one of the state machine in the second. After a
    /// [full disk](StateMachine#batches-and-failures) it continues without this snapshot.
    fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()>;
}

impl FrozenState for Bytes {
    fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        output.write_all(self)
    }
}

/// Passes the error of a snapshot through [`StateMachine::freeze`], which cannot return it.
struct FailedSnapshot(Option<BoxError>);

impl FrozenState for FailedSnapshot {
    fn write_to(&mut self, _: &mut dyn Write) -> io::Result<()> {
        let why = self.0.take();
        Err(why.map_or(io::ErrorKind::Other.into(), io::Error::other))
    }
}

/// The position of the command that is being applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Applied {
    /// Its index in the log.
    pub index: u64,
    /// Its log time. It is the same on every node, and never decreases (dissertation, 6.3). It is
    /// no date: it starts near zero and advances with the leader's clock. A new leader continues
    /// from the last entry, so the time between that entry and its election is not counted.
    pub time: Time,
}

impl Applied {
    /// The position with this index and time.
    pub fn at(index: u64, time: Time) -> Applied {
        Applied { index, time }
    }
}

/// The error of a state machine that cannot restore a snapshot.
#[derive(Clone, Debug, Error)]
#[error("{message}")]
pub struct RestoreError {
    message: String,
    #[source]
    source: Option<Cause>,
    /// The step that failed, if it was not the restore.
    pub(super) failed_step: Option<Box<StateMachineError>>,
}

impl RestoreError {
    /// An error with a message that names the problem and the remedy.
    pub fn new(message: impl Into<String>) -> RestoreError {
        RestoreError {
            message: message.into(),
            source: None,
            failed_step: None,
        }
    }

    /// The error for a snapshot that the storage cannot read. The message has the text of the
    /// cause, because that names the file and the remedy.
    pub(crate) fn unreadable(why: io::Error) -> RestoreError {
        RestoreError::new(format!(
            "the snapshot cannot be read, check the disk: {why}"
        ))
        .caused_by(why)
    }

    /// Carries the failure of another step through the result of a job.
    pub(crate) fn of(step: StateMachineError) -> RestoreError {
        let mut error = RestoreError::new(step.to_string()).caused_by(step.clone());
        error.failed_step = Some(Box::new(step));
        error
    }

    /// The same error with its cause.
    pub fn caused_by(mut self, source: impl StdError + Send + Sync + 'static) -> RestoreError {
        self.source = Some(Arc::new(source));
        self
    }
}

/// A state machine without a state, for nodes that only elect a leader.
impl StateMachine for () {
    fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn is_instant(&self) -> bool {
        true
    }

    fn has_code(&self) -> bool {
        false
    }

    fn snapshot(&mut self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

impl<M: StateMachine + ?Sized> StateMachine for Box<M> {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        (**self).apply(at, command)
    }

    fn is_instant(&self) -> bool {
        (**self).is_instant()
    }

    fn snapshot(&mut self) -> Bytes {
        (**self).snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        (**self).restore(snapshot)
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        (**self).freeze()
    }

    fn restore_from(&mut self, snapshot: &mut dyn Read) -> Result<(), RestoreError> {
        (**self).restore_from(snapshot)
    }

    fn try_apply(&mut self, at: Applied, command: &[u8]) -> Result<Bytes, BoxError> {
        (**self).try_apply(at, command)
    }

    fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
        (**self).end_batch(bookmark)
    }

    fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        (**self).bookmarks()
    }

    fn try_snapshot(&mut self) -> Result<Bytes, BoxError> {
        (**self).try_snapshot()
    }

    fn try_freeze(&mut self) -> Result<Box<dyn FrozenState>, BoxError> {
        (**self).try_freeze()
    }
}

/// Any error. The operator `?` converts other errors and strings into it.
pub type BoxError = Box<dyn StdError + Send + Sync>;

pub(super) type Cause = Arc<dyn StdError + Send + Sync>;

/// The step in which a [`StateMachine`](crate::StateMachine) failed. The source is its own error.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum StateMachineError {
    /// It could not apply a command.
    #[error("could not apply entry {index}: {source}")]
    #[non_exhaustive]
    Apply {
        /// The index of the command.
        index: u64,
        /// The error of the state machine.
        source: Cause,
    },
    /// It could not end a batch.
    #[error("could not end the batch up to entry {index}: {source}")]
    #[non_exhaustive]
    EndBatch {
        /// The index of the last entry of the batch.
        index: u64,
        /// The error of the state machine.
        source: Cause,
    },
    /// It could not freeze its state, or could not produce the data of a snapshot.
    #[error("could not take a snapshot at entry {index}: {source}")]
    #[non_exhaustive]
    Snapshot {
        /// The index of the last applied entry.
        index: u64,
        /// The error of the state machine.
        source: Cause,
    },
}

impl StateMachineError {
    /// The error for the callers, if this is a snapshot that has found no room.
    pub(crate) fn lack_of_room(&self) -> Option<StorageError> {
        let lacks_room = matches!(self, Self::Snapshot { source, .. } if means_no_room(&**source));
        lacks_room.then(|| {
            let remedy = "check that the disk of the state machine has room";
            StorageError::with_remedy(format!("the state machine {self}"), remedy).into_refusal()
        })
    }
}
