//! Snapshots whose data is in files. The protocol decides which piece is sent or written next. A
//! thread reads and writes the data without the lock, and reports the result.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Body, Chunk, HeartbeatRound, Message, NodeId, Position, ProgressState, Raft, Role, Snapshot,
    SnapshotHead, Term,
};

/// A snapshot that another node sends, and how much of it has arrived.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PartialSnapshot {
    /// The term in which it is sent. Another leader may have other bytes for the same state, so a
    /// partial snapshot is continued only in its term.
    pub term: Term,
    /// The metadata.
    pub head: SnapshotHead,
    /// The number of bytes that have arrived.
    pub received: u64,
}

/// A piece of a stored snapshot that is due to be sent.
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

/// A received piece of a snapshot that is due to be written.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IncomingChunk {
    /// The snapshot, and how much of it was there before this piece.
    pub so_far: PartialSnapshot,
    /// The data.
    pub bytes: Bytes,
}

impl IncomingChunk {
    /// Whether the snapshot is complete with this piece.
    pub fn is_last(&self) -> bool {
        self.so_far.received + self.bytes.len() as u64 >= self.so_far.head.length
    }
}

/// The state of a node whose snapshots are in files.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct StoredSnapshots {
    /// The length of the latest snapshot, in bytes.
    pub(super) length: u64,
    to_send: Vec<OutgoingChunk>,
    to_store: Vec<IncomingChunk>,
    incoming: Option<IncomingPieces>,
}

/// The snapshot that is being received.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct IncomingPieces {
    /// How much of it has arrived.
    partial: PartialSnapshot,
    /// How much of it is written. The replies confirm only this much, so a slow disk slows the
    /// sender.
    written: u64,
}

impl StoredSnapshots {
    /// The terms of the transfers in progress.
    pub(super) fn terms(&self) -> impl Iterator<Item = Term> {
        let sent = self.to_send.iter().map(|piece| piece.message.term);
        let received = self.to_store.iter().map(|piece| piece.so_far.term);
        sent.chain(received)
            .chain(self.incoming.as_ref().map(|it| it.partial.term))
    }

    /// The number of received and written bytes, and the length of the snapshot.
    pub(super) fn progress(&self) -> Option<(u64, u64)> {
        let incoming = self.incoming.as_ref()?;
        Some((incoming.written, incoming.partial.head.length))
    }

    /// Forgets what belongs to an earlier term.
    pub(super) fn term_changed(&mut self) {
        self.to_send.clear();
        self.to_store.clear();
        self.incoming = None;
    }
}

impl Raft {
    /// Keeps the data of snapshots outside this value from now on. `length` is that of the latest
    /// snapshot, and `partial` is what an earlier run has received of another one.
    pub fn store_snapshots(&mut self, length: u64, partial: Option<PartialSnapshot>) {
        let term = self.term();
        let incoming = partial.filter(|partial| partial.term == term);
        self.stored = Some(StoredSnapshots {
            length,
            incoming: incoming.map(|partial| IncomingPieces {
                written: partial.received,
                partial,
            }),
            ..StoredSnapshots::default()
        });
    }

    /// Whether the data of snapshots is outside this value.
    pub fn stores_snapshots(&self) -> bool {
        self.stored.is_some()
    }

    /// Installs a stored snapshot that this node has taken. As [`compact`](Raft::compact), but if
    /// the storage can read the log, the size of the log in memory does not depend on snapshots.
    pub fn compact_stored(&mut self, head: SnapshotHead) {
        let length = head.length;
        if self.disk_log.is_none() {
            if self.compact(without_data(head)) {
                self.set_snapshot_length(length);
            }
            return;
        }
        let previous = self
            .snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.last.index);
        if head.last.index <= previous {
            return;
        }
        assert!(
            head.last.index <= self.applied,
            "a snapshot covers only applied entries, and {:?} is not applied",
            head.last
        );
        let since = self.bytes_since_snapshot();
        self.take_snapshot(without_data(head));
        self.set_snapshot_length(length);
        self.snapshot_ends(previous, since);
    }

    /// The pieces that are due to be sent. Each is sent when its data has been read.
    pub fn take_pieces_to_send(&mut self) -> Vec<OutgoingChunk> {
        let stored = self.stored.as_mut();
        let pieces = stored.map_or(Vec::new(), |stored| std::mem::take(&mut stored.to_send));
        let address = |piece: OutgoingChunk| OutgoingChunk {
            message: self.address(piece.message),
            ..piece
        };
        pieces.into_iter().map(address).collect()
    }

    /// The received pieces that are due to be written, in order.
    pub fn take_pieces_to_store(&mut self) -> Vec<IncomingChunk> {
        let stored = self.stored.as_mut();
        stored.map_or(Vec::new(), |stored| std::mem::take(&mut stored.to_store))
    }

    /// The snapshots that this leader is sending.
    pub fn snapshots_sent(&self) -> Vec<Position> {
        let followers = self.role.leading().into_iter();
        let followers = followers.flat_map(|leading| leading.followers.values());
        let sent = followers.filter_map(|follower| match &follower.sending {
            ProgressState::Snapshot { snapshot, .. } => Some(snapshot.last),
            _ => None,
        });
        sent.collect()
    }

    /// Whether pieces are due to be sent or written.
    pub fn has_pieces(&self) -> bool {
        let due =
            |stored: &StoredSnapshots| !stored.to_send.is_empty() || !stored.to_store.is_empty();
        self.stored.as_ref().is_some_and(due)
    }

    /// The length of the latest snapshot if its data is outside this value, in bytes.
    pub(super) fn stored_length(&self) -> Option<u64> {
        self.stored.as_ref().map(|stored| stored.length)
    }

    fn set_snapshot_length(&mut self, length: u64) {
        if let Some(stored) = &mut self.stored {
            stored.length = length;
        }
    }

    /// Queues a chunk whose data must be read first.
    pub(super) fn send_piece(
        &mut self,
        to: NodeId,
        chunk: Chunk,
        beat: HeartbeatRound,
        length: usize,
    ) {
        let (last, offset) = (chunk.last, chunk.offset);
        let message = Message {
            from: self.id(),
            to,
            term: self.term(),
            body: Body::InstallSnapshot { chunk, beat },
        };
        let Some(stored) = &mut self.stored else {
            return;
        };
        // A repetition replaces a piece that a slow disk has not delivered yet. This bounds the
        // queue.
        let same = |piece: &OutgoingChunk| {
            (piece.message.to, piece.last, piece.offset) == (to, last, offset)
        };
        stored.to_send.retain(|piece| !same(piece));
        stored.to_send.push(OutgoingChunk {
            message,
            last,
            offset,
            length,
        });
    }

    /// Handles a chunk from the leader if snapshots are stored. A reply confirms what is written.
    pub(super) fn receive_piece(&mut self, from: NodeId, chunk: Chunk, beat: HeartbeatRound) {
        let (term, last) = (self.term(), chunk.last);
        let Some(stored) = &mut self.stored else {
            return;
        };
        // A leader's snapshots only advance, so an earlier one belongs to a late message.
        let known = stored
            .incoming
            .as_ref()
            .map(|known| known.partial.head.last);
        if let Some(head) = chunk.head
            && known.is_none_or(|known| known < head.last)
        {
            stored.to_store.clear();
            let received = 0;
            stored.incoming = Some(IncomingPieces {
                partial: PartialSnapshot {
                    term,
                    head,
                    received,
                },
                written: 0,
            });
        }
        let mut received = 0;
        if let Some(incoming) = stored
            .incoming
            .as_mut()
            .filter(|it| it.partial.head.last == last)
        {
            // Only the next chunk is accepted. Later ones are sent again.
            if chunk.offset == incoming.partial.received && !chunk.bytes.is_empty() {
                let so_far = incoming.partial.clone();
                incoming.partial.received += chunk.bytes.len() as u64;
                let bytes = chunk.bytes;
                stored.to_store.push(IncomingChunk { so_far, bytes });
                // The reply is sent when the piece is written.
                return;
            }
            received = incoming.written;
        }
        let body = Body::SnapshotReply {
            last,
            received,
            beat,
        };
        self.send(from, body);
    }

    /// Records that a received piece was written. If it was the last one, the complete snapshot
    /// must be durable, and it is installed.
    pub fn piece_stored(&mut self, so_far: &PartialSnapshot, length: usize) {
        let Some(stored) = &mut self.stored else {
            return;
        };
        let PartialSnapshot { term, head, .. } = so_far;
        let same = |it: &&mut IncomingPieces| {
            it.partial.term == *term && it.partial.head.last == head.last
        };
        let Some(incoming) = stored.incoming.as_mut().filter(same) else {
            // Another leader, or a later snapshot, has replaced it.
            return;
        };
        incoming.written = so_far.received + length as u64;
        let received = incoming.written;
        let last = head.last;
        let complete = received >= head.length;
        if complete {
            stored.incoming = None;
            if last.index > self.commit {
                self.install(without_data(head.clone()));
                self.set_snapshot_length(head.length);
                self.record_log_match(last.index);
            }
        }
        if let Role::Follower(following) = &self.role
            && let Some(leader) = following.leader
        {
            let beat = following.beat;
            match complete {
                // The reply is sent when the snapshot is durable.
                true => self.acknowledge(leader, false),
                false => self.send(
                    leader,
                    Body::SnapshotReply {
                        last,
                        received,
                        beat,
                    },
                ),
            }
        }
    }
}

fn without_data(head: SnapshotHead) -> Snapshot {
    Snapshot {
        last: head.last,
        time: head.time,
        members: head.members,
        data: Bytes::new(),
    }
}
