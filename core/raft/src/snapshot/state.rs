//! The latest snapshot of a node, the one that it receives, and the chunks that wait for the disk.

use bytes::Bytes;

use crate::{Chunk, Message, PartialSnapshot, Position, Snapshot, SnapshotHead, Term};

/// A chunk of a stored snapshot that is due to be sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OutgoingChunk {
    /// The message. The data of its chunk is still missing.
    pub message: Message,
    /// The snapshot.
    pub last: Position,
    /// The offset of the data in the snapshot, in bytes.
    pub offset: u64,
    /// The length of the data, in bytes.
    pub length: usize,
}

/// A received chunk of a snapshot that is due to be written.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IncomingChunk {
    /// The snapshot, and how much of it was there before this chunk.
    pub so_far: PartialSnapshot,
    /// The data.
    pub bytes: Bytes,
}

impl IncomingChunk {
    /// Whether the snapshot is complete with this chunk.
    pub fn is_last(&self) -> bool {
        self.so_far.received + self.bytes.len() as u64 >= self.so_far.head.length
    }
}

/// The snapshots of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct Snapshots {
    /// The latest one.
    pub(crate) latest: Option<Snapshot>,
    /// The length of its data in bytes, if snapshots are in files. Zero without a snapshot.
    pub(crate) stored_length: Option<u64>,
    /// The size of the entries that are still in memory although it covers them, in bytes.
    pub(crate) kept_bytes: usize,
    /// The one that is being received.
    pub(crate) incoming: Option<Incoming>,
    /// The chunks that wait for the disk. Both are empty unless snapshots are in files.
    pub(crate) to_send: Vec<OutgoingChunk>,
    pub(crate) to_store: Vec<IncomingChunk>,
    /// Whether a snapshot has lately found no room, so that the node takes none.
    pub(crate) is_paused: bool,
    /// Whether that was a received one, so that the node receives none either.
    pub(crate) refuses_chunks: bool,
    /// Whether the storage has the entries that the latest snapshot covers, in place of it.
    pub(crate) is_unstored: bool,
}

/// A snapshot that is being received.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Incoming {
    /// How much of it has arrived.
    pub(crate) partial: PartialSnapshot,
    /// How much of it is written, to a file or to `data`. The replies confirm only this much, so a
    /// slow disk slows the sender.
    pub(crate) written: u64,
    data: Vec<u8>,
}

/// How far the reception of a snapshot is after a chunk.
pub(super) enum Reception {
    /// This many bytes are written.
    Partial(u64),
    /// All bytes are written. The data is empty if it is in a file.
    Complete(SnapshotHead, Bytes),
}

impl Incoming {
    /// A snapshot of which all received bytes are written.
    pub(super) fn new(partial: PartialSnapshot) -> Incoming {
        Incoming {
            written: partial.received,
            partial,
            data: Vec::new(),
        }
    }
}

impl Snapshots {
    pub(crate) fn loaded(latest: Option<Snapshot>) -> Snapshots {
        Snapshots {
            latest,
            ..Snapshots::default()
        }
    }

    /// The position of the last entry that the latest snapshot covers. Index 0 if there is none.
    pub(crate) fn last(&self) -> Position {
        self.latest.as_ref().map(|it| it.last).unwrap_or_default()
    }

    /// Records the length of a new snapshot, if snapshots are in files.
    pub(super) fn set_stored_length(&mut self, length: u64) {
        self.stored_length = self.stored_length.map(|_| length);
    }

    /// Forgets the partial snapshot and the queued chunks. They are valid only in their term.
    pub(crate) fn end_transfers(&mut self) {
        self.to_send.clear();
        self.to_store.clear();
        self.incoming = None;
    }

    /// Frees a partial snapshot in memory that adds nothing to the committed entries.
    pub(super) fn drop_obsolete(&mut self, commit: u64) {
        let obsolete = |incoming: &mut Incoming| incoming.partial.head.last.index <= commit;
        if self.stored_length.is_none() {
            self.incoming.take_if(obsolete);
        }
    }

    /// Accepts a chunk from the leader of `term`. `None` if the reply waits for the disk:
    /// [`chunk_written`](Snapshots::chunk_written) continues then.
    pub(super) fn accept(&mut self, term: Term, chunk: Chunk) -> Option<Reception> {
        // A leader's snapshots only advance, so an earlier one belongs to a late message.
        let known = self.incoming.as_ref().map(|it| &it.partial.head);
        if let Some(head) = chunk.head
            && known.is_none_or(|known| known.last < head.last)
        {
            let partial = PartialSnapshot {
                term,
                head,
                received: 0,
            };
            self.incoming = Some(Incoming::new(partial));
            self.to_store.clear();
        }
        let incoming = self.incoming.as_mut();
        let Some(incoming) = incoming.filter(|it| it.partial.head.last == chunk.last) else {
            return Some(Reception::Partial(0));
        };
        // Only the next chunk is accepted. Later ones are sent again.
        let is_next = chunk.offset == incoming.partial.received;
        let bytes = if is_next { chunk.bytes } else { Bytes::new() };
        let length = bytes.len() as u64;
        if self.stored_length.is_none() {
            incoming.data.extend_from_slice(&bytes);
            incoming.partial.received += length;
            let written = incoming.partial.received;
            return self.record_written(written);
        }
        if length == 0 {
            // All bytes before this chunk have arrived, and some are being written. A reply now
            // would report those as lost.
            let is_early =
                (incoming.written + 1..=incoming.partial.received).contains(&chunk.offset);
            return (!is_early).then_some(Reception::Partial(incoming.written));
        }
        let so_far = incoming.partial.clone();
        incoming.partial.received += length;
        self.to_store.push(IncomingChunk { so_far, bytes });
        None
    }

    /// Records that a chunk is in its file. `None` if another leader, or a later snapshot, has
    /// replaced its snapshot.
    pub(super) fn chunk_written(
        &mut self,
        so_far: &PartialSnapshot,
        length: u64,
    ) -> Option<Reception> {
        let partial = &self.incoming.as_ref()?.partial;
        let is_same = (partial.term, partial.head.last) == (so_far.term, so_far.head.last);
        if !is_same || self.stored_length.is_none() {
            return None;
        }
        self.record_written(so_far.received + length)
    }

    fn record_written(&mut self, written: u64) -> Option<Reception> {
        let incoming = self.incoming.as_mut()?;
        incoming.written = written;
        if written < incoming.partial.head.length {
            return Some(Reception::Partial(written));
        }
        let Incoming { partial, data, .. } = self.incoming.take()?;
        Some(Reception::Complete(partial.head, data.into()))
    }
}
