//! Snapshots in files: the parts of the shared state that the snapshot thread and the transfer
//! thread use.
//!
//! The apply thread freezes the state, and goes on with the next commands. The **snapshot thread**
//! writes the frozen state to a file. The **transfer thread** reads the pieces that a leader sends,
//! and writes those that a follower receives. So no other thread waits for a snapshot.

use std::io::{self, Write};

use super::applier::encode_sessions;
use super::{FrozenState, NodeState, Stopped, StorageError};
use crate::Time;
use crate::raft::{
    EntriesToRead, IncomingChunk, OutgoingChunk, PartialSnapshot, Position, Sessions, SnapshotHead,
};

/// A frozen replicated state, and the metadata of its snapshot. The length is not known yet.
pub struct FrozenSnapshot {
    /// The metadata.
    pub head: SnapshotHead,
    /// The client sessions.
    pub(super) sessions: Sessions,
    /// The state of the user's state machine.
    pub(super) state: Box<dyn FrozenState>,
}

impl FrozenSnapshot {
    /// Writes the data of the snapshot. The state may release it meanwhile.
    ///
    /// # Errors
    /// Those of `output`.
    pub fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        output.write_all(&encode_sessions(&self.sessions))?;
        self.state.write_to(output)
    }
}

impl std::fmt::Debug for FrozenSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let head = &self.head;
        f.debug_struct("FrozenSnapshot")
            .field("head", head)
            .finish_non_exhaustive()
    }
}

/// How far this node is with a snapshot of its own.
#[derive(Default)]
pub(super) enum Taking {
    /// It takes none.
    #[default]
    Nothing,
    /// The state is frozen, and the snapshot thread has not taken it yet.
    Frozen(Box<FrozenSnapshot>),
    /// The snapshot thread writes it.
    Writing,
}

/// The pieces for the transfer thread.
#[derive(Debug, Default)]
pub struct Pieces {
    /// Pieces to read and send.
    pub to_send: Vec<OutgoingChunk>,
    /// Received pieces to write, in order.
    pub to_store: Vec<IncomingChunk>,
    /// Entries to read and send.
    pub to_read: Vec<EntriesToRead>,
    /// The snapshots that are being sent. Files of others can be closed.
    pub sending: Vec<Position>,
}

impl NodeState {
    /// Whether this node is taking a snapshot.
    pub(super) fn takes_snapshot(&self) -> bool {
        !matches!(self.taking, Taking::Nothing)
    }

    /// Whether a frozen state waits for the snapshot thread.
    pub fn has_frozen(&self) -> bool {
        self.stopped().is_none() && matches!(self.taking, Taking::Frozen(_))
    }

    /// Takes the frozen state, for the snapshot thread. [`NodeState::finish_snapshot`] reports the
    /// result.
    pub fn take_frozen(&mut self) -> Option<Box<FrozenSnapshot>> {
        match std::mem::replace(&mut self.taking, Taking::Writing) {
            Taking::Frozen(frozen) => Some(frozen),
            other => {
                self.taking = other;
                None
            }
        }
    }

    /// Records that a snapshot was written, and is durable. After an error the node stops, because
    /// its log could only grow from now on.
    pub fn finish_snapshot(
        &mut self,
        now: Time,
        mut head: SnapshotHead,
        written: Result<u64, StorageError>,
    ) {
        self.set_now(now);
        self.taking = Taking::Nothing;
        match written {
            Ok(length) => {
                head.length = length;
                self.raft.compact_stored(head);
            }
            Err(error) => self.stop(Stopped::Storage(error)),
        }
    }

    /// Whether there is work for the transfer thread.
    pub fn has_pieces(&self) -> bool {
        let due = self.raft.has_pieces() || self.raft.has_entries_to_read();
        self.stopped().is_none() && due
    }

    /// Whether this node sends stored snapshots.
    pub fn sends_snapshots(&self) -> bool {
        self.raft.stores_snapshots() && !self.raft.snapshots_sent().is_empty()
    }

    /// Takes the pieces that are due, for the transfer thread.
    pub fn take_pieces(&mut self) -> Pieces {
        let to_send = self.raft.take_pieces_to_send();
        self.measures.counts.messages_sent += to_send.len() as u64;
        Pieces {
            to_send,
            to_store: self.raft.take_pieces_to_store(),
            to_read: self.raft.take_entries_to_read(),
            sending: self.raft.snapshots_sent(),
        }
    }

    /// Records that a received piece was written.
    pub fn finish_piece(
        &mut self,
        now: Time,
        so_far: &PartialSnapshot,
        length: usize,
        written: Result<(), StorageError>,
    ) {
        self.set_now(now);
        match written {
            Ok(()) => self.raft.piece_stored(so_far, length),
            Err(error) => self.stop(Stopped::Storage(error)),
        }
    }
}
