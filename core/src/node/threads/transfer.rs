//! The threads for snapshots in files. They have the form of all loops of a node, and run only if
//! the storage has a [`SnapshotStore`].

use std::io::{self, SeekFrom, Write};
use std::sync::Arc;

use bytes::Bytes;

use super::snapshots::{FrozenSnapshot, Pieces};
use super::stop_on_panic::StopOnPanic;
use super::threads::wait_for;
use super::{Applier, ApplyResult, Job, NodeState, NodeThreads, Stopped, StorageError, WaiterKind};
use crate::Outside;
use crate::raft::{
    Body, Entries, EntriesToRead, IncomingChunk, Message, OutgoingChunk, Position, Term,
};
use crate::storage::{LogReader, SnapshotData, SnapshotStore};

/// The snapshots that the transfer thread has open because it sends them. An open file stays
/// readable when a newer snapshot replaces it.
#[derive(Default)]
pub struct OpenSnapshots(Vec<(Position, Box<dyn SnapshotData>)>);

impl OpenSnapshots {
    /// The data of this snapshot. Opens it if necessary.
    fn get(
        &mut self,
        store: &dyn SnapshotStore,
        last: Position,
    ) -> Result<&mut dyn SnapshotData, StorageError> {
        let at = match self.0.iter().position(|(of, _)| *of == last) {
            Some(at) => at,
            None => {
                self.0.push((last, store.open(last)?));
                self.0.len() - 1
            }
        };
        Ok(&mut *self.0[at].1)
    }
}

impl NodeThreads {
    /// The **snapshot thread**: writes the frozen state of this node to a file. Returns when the
    /// node stops.
    pub fn snapshot_loop(&self, outside: &mut Outside) {
        self.run(outside, NodeThreads::snapshot_turn);
    }

    /// One iteration of the snapshot thread: waits for a frozen state, and writes it.
    ///
    /// # Errors
    /// If the node stopped.
    pub fn snapshot_turn(&self, outside: &mut Outside) -> Result<(), Stopped> {
        let frozen = self
            .monitor()
            .enter(outside, "take a frozen state", |section| {
                wait_for(
                    section,
                    WaiterKind::Snapshot,
                    "a frozen state",
                    NodeState::has_frozen,
                )?;
                Ok(section.take_frozen())
            })?;
        if let (Some(mut frozen), Some(store)) = (frozen, self.snapshot_store()) {
            let guard = StopOnPanic::of(self, outside);
            let written = self.save(outside, store, &mut frozen);
            let head = frozen.head.clone();
            // Freeing a large state takes time, and no other thread waits for this one.
            drop(frozen);
            std::mem::forget(guard);
            let work = self
                .monitor()
                .enter(outside, "finish a snapshot", |section| {
                    let now = section.now();
                    section.finish_snapshot(now, head, written);
                    section.take_work()
                });
            self.run_effects(outside, work);
        }
        Ok(())
    }

    /// The **transfer thread**: reads the pieces of a snapshot that this node sends, and writes
    /// those that it receives. Returns when the node stops.
    pub fn transfer_loop(&self, outside: &mut Outside) {
        let mut open = OpenSnapshots::default();
        let why = loop {
            if let Err(why) = self.transfer_turn(outside, &mut open) {
                break why;
            }
        };
        self.release_callers(outside, &why);
    }

    /// One iteration of the transfer thread: waits until pieces are due, and sends or writes them.
    ///
    /// # Errors
    /// If the node stopped.
    pub fn transfer_turn(
        &self,
        outside: &mut Outside,
        open: &mut OpenSnapshots,
    ) -> Result<(), Stopped> {
        let pieces = self
            .monitor()
            .enter(outside, "take pieces of a snapshot", |section| {
                let idle = open.0.is_empty();
                let due = match idle {
                    true => NodeState::has_pieces,
                    // Also when the last transfer has ended, to close the files.
                    false => |state: &NodeState| state.has_pieces() || !state.sends_snapshots(),
                };
                wait_for(section, WaiterKind::Transfer, "pieces of a snapshot", due)?;
                Ok(section.take_pieces())
            })?;
        let Some(store) = self.snapshot_store() else {
            return Ok(());
        };
        let guard = StopOnPanic::of(self, outside);
        let Pieces {
            to_send,
            to_store,
            to_read,
            sending,
        } = pieces;
        open.0.retain(|(last, _)| sending.contains(last));
        let messages: Vec<Message> = to_send
            .into_iter()
            .filter_map(|piece| read_piece(store, open, piece))
            .collect();
        if !messages.is_empty() {
            self.transport().send(outside, &messages);
        }
        std::mem::forget(guard);
        for wanted in to_read {
            let guard = StopOnPanic::of(self, outside);
            let found = self.read_entries(&wanted);
            std::mem::forget(guard);
            let work = self
                .monitor()
                .enter(outside, "send entries from disk", |section| {
                    section.raft.entries_read(&wanted, found);
                    section.take_work()
                });
            self.run_effects(outside, work);
        }
        for IncomingChunk { so_far, bytes } in to_store {
            let guard = StopOnPanic::of(self, outside);
            let last = so_far.received + bytes.len() as u64 >= so_far.head.length;
            let written = store.receive(&so_far, &bytes);
            let written = written.and_then(|()| match last {
                true => store.complete(&so_far.head),
                false => Ok(()),
            });
            std::mem::forget(guard);
            let has_failed = written.is_err();
            let work = self.monitor().enter(outside, "finish a piece", |section| {
                let now = section.now();
                section.finish_piece(now, &so_far, bytes.len(), written);
                section.take_work()
            });
            self.run_effects(outside, work);
            if has_failed {
                // The next pieces would follow a gap.
                break;
            }
        }
        Ok(())
    }

    /// Writes a snapshot, unless the node stops meanwhile: its log will not name the snapshot then.
    fn save(
        &self,
        outside: &mut Outside,
        store: &dyn SnapshotStore,
        frozen: &mut FrozenSnapshot,
    ) -> Result<u64, StorageError> {
        let head = frozen.head.clone();
        store.save(&head, &mut |output| {
            frozen.write_to(&mut UntilStopped {
                output,
                node: self,
                outside,
                unchecked: 0,
            })
        })
    }

    fn read_entries(&self, wanted: &EntriesToRead) -> Option<(Position, Entries)> {
        let reader = self.log_reader.as_ref()?;
        read_entries(&**reader, wanted, wanted.max_payload)
    }

    /// Runs a job of the replicated state. A stored snapshot is opened for it.
    pub(super) fn run_job(
        &self,
        outside: &Outside,
        applier: &mut Applier,
        job: Job,
    ) -> ApplyResult {
        match (job, self.snapshot_store()) {
            (Job::RestoreStored(last), Some(store)) => match store.open(last) {
                Ok(mut data) => applier.restore_stored(last, &mut data),
                Err(error) => ApplyResult::Unreadable(error),
            },
            (job, _) => applier.run(outside, job),
        }
    }

    /// Whether the threads for snapshots are needed.
    pub(super) fn has_snapshot_store(&self) -> bool {
        self.snapshots.is_some()
    }

    fn snapshot_store(&self) -> Option<&dyn SnapshotStore> {
        self.snapshots.as_deref()
    }

    /// Uses this reader for entries that are no longer in memory. The raft state must use it, too.
    pub fn with_log_reader(mut self, reader: Arc<dyn LogReader>) -> NodeThreads {
        self.log_reader = Some(reader);
        self
    }

    /// Uses this store for snapshots. The raft state must use it, too.
    pub fn with_snapshot_store(mut self, store: Arc<dyn SnapshotStore>) -> NodeThreads {
        self.snapshots = Some(store);
        self
    }
}

/// Reads entries for a follower, up to `bytes`, and the position before them. `None` if the storage
/// no longer has them.
pub fn read_entries(
    reader: &dyn LogReader,
    wanted: &EntriesToRead,
    bytes: usize,
) -> Option<(Position, Entries)> {
    let read = || {
        let prev = match wanted.prev {
            Some(prev) => prev,
            None => {
                let index = wanted.first - 1;
                let before = reader.entries(index, index, 0)?;
                let term = before.first().map_or(Term::default(), |entry| entry.term);
                Position { term, index }
            }
        };
        let entries = match wanted.only_term {
            true => Entries::default(),
            false => reader.entries(wanted.first, wanted.last, bytes)?,
        };
        Ok((prev, entries))
    };
    read()
        .inspect_err(|error: &StorageError| {
            tracing::info!(%error, "the log on disk is too short for a follower");
        })
        .ok()
}

/// After so many bytes of a snapshot, the snapshot thread looks whether the node has stopped.
const BETWEEN_LOOKS: usize = 4 << 20;

/// An output that fails when the node has stopped.
struct UntilStopped<'a> {
    output: &'a mut dyn Write,
    node: &'a NodeThreads,
    outside: &'a mut Outside,
    /// The bytes since the last look.
    unchecked: usize,
}

impl Write for UntilStopped<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.unchecked >= BETWEEN_LOOKS {
            self.unchecked = 0;
            let stopped =
                self.node
                    .monitor()
                    .enter(self.outside, "continue a snapshot", |section| {
                        section.stopped().is_some()
                    });
            if stopped {
                return Err(io::Error::other("the node has stopped"));
            }
        }
        let written = self.output.write(data)?;
        self.unchecked += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

/// Completes a message with the data of its piece. Without the data nothing is sent: the follower
/// asks again, or gets a later snapshot.
fn read_piece(
    store: &dyn SnapshotStore,
    open: &mut OpenSnapshots,
    piece: OutgoingChunk,
) -> Option<Message> {
    let OutgoingChunk {
        mut message,
        last,
        offset,
        length,
    } = piece;
    let read = open.get(store, last).and_then(|data| {
        let mut bytes = vec![0; length];
        let read = data.seek(SeekFrom::Start(offset));
        read.and_then(|_| data.read_exact(&mut bytes))
            .map_err(|why: io::Error| {
                StorageError::new(format!("a snapshot cannot be read: {why}"))
            })?;
        Ok(Bytes::from(bytes))
    });
    match (message.body.request_mut(), read) {
        (Body::InstallSnapshot { chunk, .. }, Ok(bytes)) => chunk.bytes = bytes,
        (_, Err(error)) => {
            tracing::warn!(%error, "cannot send a snapshot");
            return None;
        }
        _ => return None,
    }
    Some(message)
}
