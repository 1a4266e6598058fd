//! Models one node's snapshot files, and the work of its snapshot threads.

use std::collections::BTreeMap;

use biglock::raft::{Body, IncomingChunk, OutgoingChunk, PartialSnapshot, Raft, Snapshot};
use biglock::{Message, Position};
use bytes::Bytes;

use super::machine::Host;

/// The snapshot files on the disk of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SnapshotDisk {
    complete: BTreeMap<Position, Bytes>,
    partial: Option<(PartialSnapshot, Vec<u8>)>,
    /// The node's background threads, in configurations with production settings.
    pub(super) host: Option<Box<Host>>,
}

impl SnapshotDisk {
    /// Adds a complete snapshot.
    pub fn add(&mut self, last: Position, data: Bytes) {
        self.complete.insert(last, data);
    }

    /// Returns a copy of `snapshot` with its data loaded from the snapshot's file. If there is no
    /// such file, the copy keeps the data that `snapshot` has in memory.
    pub fn whole(&self, snapshot: &Snapshot) -> Snapshot {
        let data = self.complete.get(&snapshot.last);
        Snapshot {
            data: data.unwrap_or(&snapshot.data).clone(),
            ..snapshot.clone()
        }
    }

    /// The progress of the snapshot that is being received, if any.
    pub fn partial(&self) -> Option<PartialSnapshot> {
        self.partial.as_ref().map(|(so_far, _)| so_far.clone())
    }

    /// Reads a chunk from its snapshot file, and returns the InstallSnapshot message that carries
    /// it.
    ///
    /// # Errors
    /// If the snapshot's file has been deleted.
    pub fn read(&self, outgoing: OutgoingChunk) -> Result<Message, String> {
        let mut message = outgoing.message;
        let data = self.complete.get(&outgoing.last);
        let data = data.ok_or("a snapshot that is sent was deleted")?;
        let begin = outgoing.offset as usize;
        if let Body::InstallSnapshot { chunk, .. } = message.body.inner_mut() {
            chunk.bytes = data.slice(begin..begin + outgoing.length);
        }
        Ok(message)
    }

    /// Appends a received chunk to the partial snapshot. The last chunk completes the snapshot.
    ///
    /// # Errors
    /// If the chunk does not start where the previous chunk of the same transfer ended.
    pub fn write(&mut self, chunk: &IncomingChunk) -> Result<(), String> {
        let IncomingChunk { so_far, bytes } = chunk;
        let before = self.partial.take().filter(|_| so_far.received > 0);
        if before
            .as_ref()
            .is_some_and(|(known, _)| (known.term, &known.head) != (so_far.term, &so_far.head))
        {
            return Err("a chunk continues another snapshot, or that of another leader".into());
        }
        let mut data = before.map_or(Vec::new(), |(_, data)| data);
        if data.len() as u64 != so_far.received {
            return Err("a chunk of a snapshot does not follow those before it".into());
        }
        data.extend_from_slice(bytes);
        if chunk.is_last() {
            self.add(so_far.head.last, data.into());
            return Ok(());
        }
        let received = data.len() as u64;
        let so_far = PartialSnapshot {
            received,
            ..so_far.clone()
        };
        self.partial = Some((so_far, data));
        Ok(())
    }

    /// Deletes all snapshot files, except for the latest snapshot and any snapshot that the node is
    /// still sending to a follower.
    pub fn tidy(&mut self, raft: &Raft) {
        let (latest, sent) = (raft.snapshot().map(|s| s.last), raft.snapshots_sent());
        self.complete
            .retain(|last, _| Some(*last) == latest || sent.contains(last));
    }
}
