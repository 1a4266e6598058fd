//! The transfer thread. It runs only if the storage has a [`SnapshotStore`].

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::SeekFrom;

use bytes::Bytes;

use super::NodeThreads;
use super::stop::StopOnPanic;
use crate::lock::{WaitState, opaque_debug};
use crate::node::{Stopped, WaiterKind::Transfer};
use crate::raft::{
    Body, Entries, EntriesToRead, IncomingChunk, Message, OutgoingChunk, Position, Term,
};
use crate::{LogReader, Outside, SnapshotData, SnapshotStore, StorageError};

/// The target of earlier releases, for the filters of users.
const LOG_TARGET: &str = "biglock::node::snapshot_threads";

impl NodeThreads {
    /// The **transfer thread**: reads the chunks of a snapshot that this node sends, and writes
    /// those that it receives. Returns when the node stops.
    #[doc(hidden)]
    pub fn transfer_loop(&self, outside: &mut Outside) {
        let mut open = OpenSnapshots::default();
        self.run_loop(outside, |outside| self.transfer_turn(outside, &mut open));
    }

    /// One iteration of the transfer thread: waits until chunks are due, and sends or writes them.
    ///
    /// # Errors
    /// If the node stopped.
    #[doc(hidden)]
    pub fn transfer_turn(
        &self,
        outside: &mut Outside,
        open: &mut OpenSnapshots,
    ) -> Result<(), Stopped> {
        let (monitor, has_files) = (&self.monitor, !open.0.is_empty());
        let due = monitor.enter(outside, "take pieces of a snapshot", |section| {
            section.wait_or_stop(Transfer, "pieces of a snapshot", move |state, _| {
                // Also when the last transfer has ended, to close the files.
                let closes = has_files && !state.sends_snapshots();
                WaitState::ready_if(state.has_pieces() || closes, None)
            })?;
            Ok(section.take_pieces())
        })?;
        let Some(store) = self.snapshots.as_deref() else {
            return Ok(());
        };
        let guard = StopOnPanic::of(self, outside);
        open.0.retain(|last, _| due.sending.contains(last));
        let read = |chunk| open.fill_message(store, chunk);
        let messages: Vec<Message> = due.to_send.into_iter().filter_map(read).collect();
        if !messages.is_empty() {
            self.transport.send(outside, &messages);
        }
        guard.disarm();
        for wanted in due.to_read {
            self.send_entries_from_disk(outside, &wanted);
        }
        for chunk in due.to_store {
            if !self.store_chunk(outside, store, chunk) {
                // The next chunks would follow a gap.
                break;
            }
        }
        Ok(())
    }

    fn send_entries_from_disk(&self, outside: &mut Outside, wanted: &EntriesToRead) {
        let guard = StopOnPanic::of(self, outside);
        let reader = self.log_reader.as_deref();
        let found = reader.and_then(|reader| read_entries(reader, wanted, wanted.max_payload));
        guard.disarm();
        self.run_section(outside, "send entries from disk", |state, _| {
            state.raft.entries_read(wanted, found);
        });
    }

    /// Writes a received chunk, and reports the result. Returns whether the write succeeded.
    fn store_chunk(
        &self,
        outside: &mut Outside,
        store: &dyn SnapshotStore,
        chunk: IncomingChunk,
    ) -> bool {
        let IncomingChunk { so_far, bytes } = chunk;
        let guard = StopOnPanic::of(self, outside);
        let mut written = store.receive(&so_far, &bytes);
        if so_far.received + bytes.len() as u64 >= so_far.head.length {
            written = written.and_then(|()| store.complete(&so_far.head));
        }
        guard.disarm();
        let is_written = written.is_ok();
        self.run_section(outside, "finish a piece", |state, now| {
            state.finish_piece(now, &so_far, bytes.len(), written);
        });
        is_written
    }
}

/// The snapshots that the transfer thread has open because it sends them. An open file stays
/// readable when a newer snapshot replaces it.
#[derive(Default)]
pub struct OpenSnapshots(BTreeMap<Position, Box<dyn SnapshotData>>);

opaque_debug!(OpenSnapshots);

impl OpenSnapshots {
    /// Completes a message with the data of its chunk. Without the data nothing is sent: the
    /// follower asks again, or gets a later snapshot.
    fn fill_message(&mut self, store: &dyn SnapshotStore, chunk: OutgoingChunk) -> Option<Message> {
        let read = self.read(store, &chunk);
        let mut message = chunk.message;
        match (message.body.request_mut(), read) {
            (Body::InstallSnapshot { chunk, .. }, Ok(bytes)) => chunk.bytes = bytes,
            (_, Err(error)) => {
                tracing::warn!(target: LOG_TARGET, %error, "cannot send a snapshot");
                return None;
            }
            _ => return None,
        }
        Some(message)
    }

    /// Reads the data of a chunk. Opens its snapshot if necessary.
    fn read(
        &mut self,
        store: &dyn SnapshotStore,
        chunk: &OutgoingChunk,
    ) -> Result<Bytes, StorageError> {
        let data = match self.0.entry(chunk.last) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(closed) => closed.insert(store.open(chunk.last)?),
        };
        let mut bytes = vec![0; chunk.length];
        data.seek(SeekFrom::Start(chunk.offset))
            .and_then(|_| data.read_exact(&mut bytes))
            .map_err(|why| StorageError::new(format!("a snapshot cannot be read: {why}")))?;
        Ok(bytes.into())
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
    let log = |error: &StorageError| {
        tracing::info!(target: LOG_TARGET, %error, "the log on disk is too short for a follower");
    };
    read().inspect_err(log).ok()
}
