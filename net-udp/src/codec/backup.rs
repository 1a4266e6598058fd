//! The answers to requests for a backup.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The maximum length of a chunk, in bytes.
pub(crate) const MAX_CHUNK: u32 = 4 << 20;

/// The answer to [`AnyAsk::Backup`](super::AnyAsk::Backup), encoded in an
/// [`Outcome::Value`](super::Outcome::Value).
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum BackupReply {
    /// Bytes of the backup, from the requested offset on.
    Chunk {
        /// The length of the whole backup.
        total: u64,
        bytes: Bytes,
    },
    /// The node has ended this backup for this reason.
    Ended(String),
}
