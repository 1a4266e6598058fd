//! The persisted applied index of an on-disk state machine.

use bytes::Bytes;

/// The persisted applied index, plus the data that a node needs to resume from it. An [on-disk
/// state machine](crate::StateMachine#a-state-on-disk) stores one atomically with each batch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Bookmark {
    /// The index of the batch's last entry. It is higher than that of any earlier stored bookmark.
    pub index: u64,
    /// What the node needs to resume from this point: the position in the log, the identity of the
    /// cluster, and the client sessions or their changes. Empty for an in-memory state machine.
    pub bytes: Bytes,
    /// Whether the earlier bookmarks are no longer needed. If so, delete them in the same
    /// transaction.
    pub replaces_earlier: bool,
}

impl Bookmark {
    /// A bookmark with only an index, for an in-memory state machine, which has nothing to persist.
    pub(crate) fn empty(index: u64) -> Bookmark {
        Bookmark {
            index,
            bytes: Bytes::new(),
            replaces_earlier: true,
        }
    }
}
