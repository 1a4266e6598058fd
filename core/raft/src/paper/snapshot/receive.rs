//! A follower receives the leader's snapshot and installs it (InstallSnapshot, figure 13).

use bytes::Bytes;

use crate::paper::snapshot::Snapshots;
use crate::paper::state::LogChange;
use crate::{
    Body, Chunk, HeartbeatRound, Log, NodeId, PartialSnapshot, Position, Raft, Role, Snapshot,
    SnapshotHead, StepContext, Term,
};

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
pub(crate) enum Reception {
    /// This many bytes are written.
    Partial(u64),
    /// All bytes are written. The data is empty if it is in a file.
    Complete(SnapshotHead, Bytes),
}

impl Incoming {
    /// A snapshot of which all received bytes are written.
    pub(crate) fn new(partial: PartialSnapshot) -> Incoming {
        Incoming {
            written: partial.received,
            partial,
            data: Vec::new(),
        }
    }
}

#[doc(hidden)]
impl Raft {
    /// Keeps the data of snapshots outside this value from now on. `length` is that of the latest
    /// snapshot, and `partial` is what an earlier run has received of another one.
    pub fn store_snapshots(&mut self, length: u64, partial: Option<PartialSnapshot>) {
        let partial = partial.filter(|partial| partial.term == self.term());
        self.snapshots.forget_chunks();
        self.snapshots.stored_length = Some(length);
        self.snapshots.incoming = partial.map(Incoming::new);
    }

    /// Whether the data of snapshots is outside this value.
    pub fn stores_snapshots(&self) -> bool {
        self.snapshots.stored_length.is_some()
    }

    /// Whether chunks are due to be sent or written.
    pub fn has_chunks(&self) -> bool {
        !self.snapshots.to_send.is_empty() || !self.snapshots.to_store.is_empty()
    }

    /// Handles a chunk of the leader's snapshot.
    pub(crate) fn on_install_snapshot(
        &mut self,
        at: StepContext,
        from: NodeId,
        chunk: Chunk,
        beat: HeartbeatRound,
    ) {
        let beat = self.record_leader_contact(at, from, beat);
        let last = chunk.last;
        if last.index <= self.commit {
            // The snapshot adds nothing: this node has already committed these entries.
            self.snapshots.drop_obsolete(self.commit);
            self.record_log_match(last.index);
            return self.acknowledge(from, true);
        }
        if self.snapshots.refuses_chunks {
            // Any reply would make the leader send more. It repeats a loss check instead.
            return;
        }
        if let Some(reception) = self.snapshots.accept(self.term(), chunk) {
            self.answer_chunk(last, reception, beat);
        }
    }

    /// The received chunks that are due to be written, in order.
    pub fn take_chunks_to_store(&mut self) -> Vec<IncomingChunk> {
        std::mem::take(&mut self.snapshots.to_store)
    }

    /// Records that a received chunk was written. If it was the last one, the complete snapshot
    /// must be durable, and it is installed.
    pub fn chunk_stored(&mut self, so_far: &PartialSnapshot, length: usize) {
        if let Some(reception) = self.snapshots.chunk_written(so_far, length as u64) {
            let beat = self.role.following().map(|following| following.round);
            self.answer_chunk(so_far.head.last, reception, beat.unwrap_or_default());
        }
    }

    /// Installs a complete snapshot, and reports to the leader how far the reception is.
    fn answer_chunk(&mut self, last: Position, reception: Reception, beat: HeartbeatRound) {
        // The node may have lost its leader while the chunk was written.
        let leader = self.role.followed();
        match reception {
            Reception::Partial(received) => {
                let reply = Body::SnapshotReply {
                    last,
                    received,
                    beat,
                };
                if let Some(leader) = leader {
                    self.send(leader, reply);
                }
            }
            Reception::Complete(head, data) => {
                if last.index > self.commit {
                    self.snapshots.set_stored_length(head.length);
                    self.install(head.with_data(data));
                    self.record_log_match(last.index);
                }
                if let Some(leader) = leader {
                    // The reply is sent when the snapshot is durable.
                    self.acknowledge(leader, false);
                }
            }
        }
    }

    /// "If existing log entry has same index and term as snapshot's last included entry, retain log
    /// entries following it and reply; else discard the entire log" (figure 13).
    fn install(&mut self, snapshot: Snapshot) {
        // A pre-vote may have begun during the write. It was for the former log and members.
        if self.role.tally().is_some() {
            self.role = Role::Follower(Default::default());
        }
        let last = snapshot.last;
        if self.log.contains(last) {
            self.compact_to(last.index);
            self.membership.set_first(last.index, &snapshot.members);
            self.record_log_change(LogChange::Covered(last.index));
        } else {
            let old = std::mem::replace(&mut self.log, Log::after(last, snapshot.time));
            self.discarded.0.extend(old.into_entries());
            self.record_log_change(LogChange::Replaced(last.index));
            self.membership.configs = vec![(last.index, snapshot.members.clone())];
        }
        self.unapplied = self.log.bytes();
        self.snapshots.kept_bytes = 0;
        self.commit_to(last.index);
        self.take_snapshot(snapshot);
    }
}

impl Snapshots {
    /// Frees a partial snapshot in memory that adds nothing to the committed entries.
    fn drop_obsolete(&mut self, commit: u64) {
        let obsolete = |incoming: &mut Incoming| incoming.partial.head.last.index <= commit;
        if self.stored_length.is_none() {
            self.incoming.take_if(obsolete);
        }
    }

    /// Accepts a chunk from the leader of `term`. `None` if the reply waits for the disk:
    /// [`chunk_written`](Snapshots::chunk_written) continues then.
    fn accept(&mut self, term: Term, chunk: Chunk) -> Option<Reception> {
        // A leader's snapshots only advance, so an earlier one belongs to a late message.
        let known = self.incoming.as_ref().map(|known| &known.partial.head);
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
        let Some(incoming) = incoming.filter(|incoming| incoming.partial.head.last == chunk.last)
        else {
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
    fn chunk_written(&mut self, so_far: &PartialSnapshot, length: u64) -> Option<Reception> {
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
