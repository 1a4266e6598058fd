//! The payload of a log record (`Change`), and the metadata that results from replaying the records
//! (`State`).

use biglock_base::codec::{Malformed, bounded};
use biglock_raft::{Batch, HardState, Members, NodeId, Position, Suffix};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The payload of a log record. It is like a `Batch`, but holds only a reference to the snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) hard_state: HardState,
    pub(crate) founders: Option<Members>,
    /// The last entry covered by a new snapshot, which also determines the snapshot's file name.
    pub(crate) snapshot: Option<Position>,
    pub(crate) log: Option<Suffix>,
}

impl Change {
    /// Decodes the payload of a record. The entries share its memory.
    pub(crate) fn decode(payload: Vec<u8>) -> Result<Change, Malformed> {
        bounded::decode_shared(&Bytes::from(payload), bounded::NO_CAP)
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

/// The storage's metadata as of a given write. Each segment starts with a copy, so that it can be
/// replayed without the earlier segments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    /// The node that owns the directory.
    pub(crate) node: NodeId,
    /// The cluster's initial members, as recorded when the node first started.
    pub(crate) founders: Option<Members>,
    pub(crate) now: Progress,
}

/// The frequently changing part of `State`. The legacy formats 2 and 3 are also decoded with this
/// struct.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) hard_state: HardState,
    /// The number of writes so far. They are numbered from 1.
    pub(crate) writes: u64,
    /// The last entry in the snapshot, or all zero if there is none. The log begins after it.
    pub(crate) snapshot: Position,
    /// The index of the last log entry, or the snapshot's last index if the log is empty.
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
    /// If the change would leave a gap in the log, or replace the snapshot with an older one.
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
