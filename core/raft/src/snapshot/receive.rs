//! A follower receives the leader's snapshot and installs it (InstallSnapshot, figure 13).

use super::state::{Incoming, Reception};
use crate::{
    Body, Chunk, HeartbeatRound, IncomingChunk, Log, NodeId, PartialSnapshot, Position, Raft,
    Snapshot, StepContext,
};

#[doc(hidden)]
impl Raft {
    /// Keeps the data of snapshots outside this value from now on. `length` is that of the latest
    /// snapshot, and `partial` is what an earlier run has received of another one.
    pub fn store_snapshots(&mut self, length: u64, partial: Option<PartialSnapshot>) {
        let partial = partial.filter(|partial| partial.term == self.term());
        self.snapshots.end_transfers();
        self.snapshots.stored_length = Some(length);
        self.snapshots.incoming = partial.map(Incoming::new);
    }

    /// Whether the data of snapshots is outside this value.
    pub fn stores_snapshots(&self) -> bool {
        self.snapshots.stored_length.is_some()
    }

    /// Whether chunks are due to be sent or written.
    pub fn has_pieces(&self) -> bool {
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
            // Any reply would make the leader send more. It repeats a loss probe instead.
            return;
        }
        if let Some(reception) = self.snapshots.accept(self.term(), chunk) {
            self.answer_chunk(last, reception, beat);
        }
    }

    /// The received chunks that are due to be written, in order.
    pub fn take_pieces_to_store(&mut self) -> Vec<IncomingChunk> {
        std::mem::take(&mut self.snapshots.to_store)
    }

    /// Records that a received chunk was written. If it was the last one, the complete snapshot
    /// must be durable, and it is installed.
    pub fn piece_stored(&mut self, so_far: &PartialSnapshot, length: usize) {
        if let Some(reception) = self.snapshots.chunk_written(so_far, length as u64) {
            let beat = self.role.following().map(|following| following.beat);
            self.answer_chunk(so_far.head.last, reception, beat.unwrap_or_default());
        }
    }

    /// Installs a complete snapshot, and tells the leader how far the reception is.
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
        let last = snapshot.last;
        if self.log.contains(last) {
            self.compact_to(last.index);
            self.membership.set_first(last.index, &snapshot.members);
        } else {
            let old = std::mem::replace(&mut self.log, Log::after(last, snapshot.time));
            self.discarded.0.extend(old.into_entries());
            self.identities.truncate(0);
            self.durability.log_replaced(last.index + 1);
            self.membership.configs = vec![(last.index, snapshot.members.clone())];
        }
        self.unapplied = self.log.bytes();
        self.snapshots.kept_bytes = 0;
        if let Some(disk) = &mut self.disk_log {
            (disk.first, disk.left, disk.covered) = (last.index + 1, 0, 0);
        }
        self.commit = self.commit.max(last.index);
        self.commit_registry();
        self.take_snapshot(snapshot);
    }
}
