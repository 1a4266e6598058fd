//! A follower receives the leader's snapshot and installs it (InstallSnapshot, figure 13).

use biglock_base::buffer::reserve_towards;
use bytes::Bytes;

use crate::paper::snapshot::Snapshots;
use crate::paper::state::LogChange;
use crate::{
    Body, Chunk, HeartbeatRound, Log, NodeId, PartialSnapshot, Position, Raft, Role, Snapshot,
    SnapshotHead, StepContext, Term,
};

/// A received chunk that the caller must write to the snapshot file.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IncomingChunk {
    /// The snapshot that this chunk belongs to, and how many bytes of it precede this chunk.
    pub so_far: PartialSnapshot,
    /// The chunk's data.
    pub bytes: Bytes,
}

impl IncomingChunk {
    /// Whether the snapshot is complete with this chunk.
    pub fn is_last(&self) -> bool {
        self.so_far.received + self.bytes.len() as u64 >= self.so_far.head.length
    }
}

/// Identifies a received chunk by its snapshot and its offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ChunkId {
    snapshot: Position,
    offset: u64,
}

impl ChunkId {
    fn after(so_far: &PartialSnapshot) -> ChunkId {
        ChunkId {
            snapshot: so_far.head.last,
            offset: so_far.received,
        }
    }
}

/// A snapshot that is being received.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Incoming {
    /// The snapshot's metadata, and the number of bytes that have arrived.
    pub(crate) partial: PartialSnapshot,
    /// The number of bytes written to the snapshot file or to `data`. The follower acknowledges
    /// only these bytes, so a slow disk slows down the sender.
    pub(crate) written: u64,
    data: Vec<u8>,
}

/// The state of an incoming snapshot after a chunk was handled.
pub(crate) enum Reception {
    /// The snapshot is incomplete. Holds the number of bytes written so far.
    Partial(u64),
    /// The whole snapshot has been written. The `Bytes` are empty if the data went to a file.
    Complete(SnapshotHead, Bytes),
}

impl Incoming {
    /// Starts or resumes receiving a snapshot. The bytes counted in `partial` must already be
    /// written.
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
    /// Switches to keeping snapshot data in files instead of in memory. `length` is the size of the
    /// latest snapshot. `partial` describes a snapshot that was partly received before a restart.
    pub fn store_snapshots(&mut self, length: u64, partial: Option<PartialSnapshot>) {
        self.snapshots.received_up_to = partial.as_ref().map_or(0, |part| part.head.last.index);
        let partial = partial.filter(|partial| partial.term == self.term());
        // If the log has the snapshot's last entry, this node may have begun to save its own
        // snapshot of that position. A store may have put those bytes into the same temporary file.
        let partial = partial.filter(|partial| !self.log.contains(partial.head.last));
        self.snapshots.forget_chunks();
        self.snapshots.stored_length = Some(length);
        self.snapshots.incoming = partial.map(Incoming::new);
    }

    /// Whether snapshot data is kept in files instead of in memory.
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
            // The disk is full. Do not reply, because any reply would make the leader send more
            // data. Without replies, it only sends empty chunks as probes.
            return;
        }
        if let Some(reception) = self.snapshots.accept(self.term(), chunk) {
            self.answer_chunk(last, reception, beat);
        }
    }

    /// Whether a snapshot of the applied state must wait, because it could get mixed up with a
    /// received one. A store knows both only by their position, but their bytes may differ.
    ///
    /// The wait depends only on this node's disk, and no collision can begin after it, because the
    /// node ignores further chunks of a snapshot whose entries it has committed.
    pub fn snapshot_would_collide(&self) -> bool {
        let snapshots = &self.snapshots;
        // All queued chunks belong to one snapshot, and so do all that are being written.
        let unwritten = [snapshots.last_queued_chunk(), snapshots.storing];
        let is_same = |chunk: &ChunkId| chunk.snapshot.index == self.applied;
        // After a crash, only a durable entry keeps `store_snapshots` from resuming the transfer.
        let may_resume =
            self.durability.log < self.applied && self.applied <= snapshots.received_up_to;
        may_resume || unwritten.iter().flatten().any(is_same)
    }

    /// The received chunks that are due to be written, in order. The caller must have finished with
    /// the chunks from its previous call.
    pub fn take_chunks_to_store(&mut self) -> Vec<IncomingChunk> {
        self.snapshots.storing = self.snapshots.last_queued_chunk();
        std::mem::take(&mut self.snapshots.to_store)
    }

    /// Records that a received chunk was written. After the last chunk, this installs the snapshot,
    /// so the caller must have made the whole snapshot durable first.
    pub fn chunk_stored(&mut self, so_far: &PartialSnapshot, length: usize) {
        let written = ChunkId::after(so_far);
        self.snapshots.storing.take_if(|last| *last == written);
        if let Some(reception) = self.snapshots.chunk_written(so_far, length as u64) {
            let beat = self.role.following().map(|following| following.round);
            self.answer_chunk(so_far.head.last, reception, beat.unwrap_or_default());
        }
    }

    /// Corrects the length of the snapshot at `last`, if `chunk_stored` has just installed it. This
    /// is needed if the store has kept an earlier snapshot of that position instead.
    pub fn correct_snapshot_length(&mut self, last: Position, length: u64) {
        if self.snapshots.last() == last {
            self.snapshots.set_stored_length(length);
        }
    }

    /// Tells the leader how much of its snapshot is written, and installs the snapshot if complete.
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
        // Cancel any pre-vote that began while the snapshot was being written. It was based on the
        // log and the members that the snapshot now replaces.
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
    fn last_queued_chunk(&self) -> Option<ChunkId> {
        let last = self.to_store.last();
        last.map(|chunk| ChunkId::after(&chunk.so_far))
    }

    /// Frees a partly received in-memory snapshot if this node has already committed all entries
    /// that the snapshot covers.
    fn drop_obsolete(&mut self, commit: u64) {
        let obsolete = |incoming: &mut Incoming| incoming.partial.head.last.index <= commit;
        if self.stored_length.is_none() {
            self.incoming.take_if(obsolete);
        }
    }

    /// Accepts a chunk from the leader of `term`, and returns the progress to report. Returns
    /// `None` if the reply must wait for a disk write, after which
    /// [`chunk_written`](Snapshots::chunk_written) returns the progress.
    fn accept(&mut self, term: Term, chunk: Chunk) -> Option<Reception> {
        // Start over only for a newer snapshot. A leader never goes back to an older snapshot, so a
        // chunk of an older one is just a delayed message.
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
        // Accept chunks only in order. The leader retransmits any that are dropped here.
        let is_next = chunk.offset == incoming.partial.received;
        let bytes = if is_next { chunk.bytes } else { Bytes::new() };
        let length = bytes.len() as u64;
        if self.stored_length.is_none() {
            let announced = incoming.partial.head.length;
            reserve_towards(&mut incoming.data, bytes.len(), announced);
            incoming.data.extend_from_slice(&bytes);
            incoming.partial.received += length;
            let written = incoming.partial.received;
            return self.record_written(written);
        }
        if length == 0 {
            // A reply reports only the bytes written so far. So do not reply if all data before
            // this chunk has arrived but some is still being written, or the leader would conclude
            // that the unwritten data was lost.
            let is_early =
                (incoming.written + 1..=incoming.partial.received).contains(&chunk.offset);
            return (!is_early).then_some(Reception::Partial(incoming.written));
        }
        let so_far = incoming.partial.clone();
        incoming.partial.received += length;
        self.received_up_to = self.received_up_to.max(chunk.last.index);
        self.to_store.push(IncomingChunk { so_far, bytes });
        None
    }

    /// Records that a chunk was written to the snapshot file. Returns `None` if a new term or a
    /// newer snapshot has cancelled that transfer in the meantime.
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
