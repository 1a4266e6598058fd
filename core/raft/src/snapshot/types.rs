//! A snapshot, its metadata and its chunks.

use biglock_base::Time;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Members, Position, Term};

/// The state after an entry, with the metadata that Raft needs in place of the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Snapshot {
    /// The position of the last entry that it covers: "the last included index and term" (section
    /// 7).
    pub last: Position,
    /// The log time of that entry.
    pub time: Time,
    /// "The latest configuration in the log as of last included index" (section 7).
    pub members: Members,
    /// The encoded session table and state machine.
    pub data: Bytes,
}

/// The metadata of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotHead {
    /// The position of the last entry that it covers.
    pub last: Position,
    /// The log time of that entry.
    pub time: Time,
    /// The members at that entry.
    pub members: Members,
    /// The length of the encoded state, in bytes.
    pub length: u64,
}

impl SnapshotHead {
    /// The snapshot with this metadata. `data` is empty if it is in a file.
    pub(super) fn with_data(self, data: Bytes) -> Snapshot {
        Snapshot {
            last: self.last,
            time: self.time,
            members: self.members,
            data,
        }
    }
}

/// A chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Chunk {
    /// Identifies the snapshot: the position of the last entry that it covers.
    pub last: Position,
    /// The metadata. Only the first chunk has it.
    pub head: Option<SnapshotHead>,
    /// The offset of this chunk in the encoded state, in bytes.
    pub offset: u64,
    /// The data of this chunk.
    pub bytes: Bytes,
}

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
