//! What the log adds up to: everything that is stored, except for the entries and the snapshot.

use biglock_base::codec::{self, Malformed};
use biglock_raft::{Batch, HardState, Members, NodeId, Position, Suffix};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The content of a record of the log: a batch, in which the snapshot is only named.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) hard_state: HardState,
    pub(crate) founders: Option<Members>,
    /// The last entry that a new snapshot covers. It names the file.
    pub(crate) snapshot: Option<Position>,
    pub(crate) log: Option<Suffix>,
}

impl Change {
    /// Decodes the payload of a record. The entries share its memory.
    pub(crate) fn decode(payload: Vec<u8>) -> Result<Change, Malformed> {
        codec::decode_shared::<_, { usize::MAX }>(&Bytes::from(payload))
    }
}

impl From<Batch> for Change {
    fn from(batch: Batch) -> Change {
        Change {
            hard_state: batch.hard_state,
            founders: batch.founders,
            snapshot: batch.snapshot.map(|snapshot| snapshot.last),
            log: batch.log,
        }
    }
}

/// The state after some write. Each segment begins with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    /// The node that owns the folder.
    pub(crate) node: NodeId,
    /// The members with which the node started, if it has started.
    pub(crate) founders: Option<Members>,
    pub(crate) now: Progress,
}

/// The part of the state that most writes change. Formats 2 and 3 have the same fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) hard_state: HardState,
    /// The number of writes so far. They are numbered from 1.
    pub(crate) writes: u64,
    /// The last entry in the snapshot, or all zero if there is none. The log begins after it.
    pub(crate) snapshot: Position,
    /// The index of the last entry, or that of the snapshot's end if the log is empty.
    pub(crate) last: u64,
}

impl State {
    /// The state of a new node.
    pub(crate) fn new(node: NodeId) -> State {
        State {
            node,
            founders: None,
            now: Progress::default(),
        }
    }

    /// Applies a change whose result is `next`.
    pub(crate) fn advance(&mut self, change: &Change, next: Progress) {
        if change.founders.is_some() {
            self.founders.clone_from(&change.founders);
        }
        self.now = next;
    }
}

impl Progress {
    /// The state after this change.
    ///
    /// # Errors
    /// If the log would have a gap, or the snapshot would be older.
    pub(crate) fn after(&self, change: &Change) -> Result<Progress, String> {
        let mut next = *self;
        next.hard_state = change.hard_state;
        next.writes += 1;
        if let Some(last) = change.snapshot {
            if last.index < self.snapshot.index.max(1) {
                return Err(format!(
                    "a snapshot up to entry {} can't take the place of one up to entry {}",
                    last.index, self.snapshot.index
                ));
            }
            next.snapshot = last;
            next.last = next.last.max(last.index);
        }
        if let Some(suffix) = &change.log {
            if suffix.first == 0 || suffix.first > next.last + 1 {
                return Err(format!(
                    "entry {} can't follow entry {}",
                    suffix.first, next.last
                ));
            }
            let last = suffix.first - 1 + suffix.entries.len() as u64;
            next.last = last.max(next.snapshot.index);
        }
        Ok(next)
    }
}
