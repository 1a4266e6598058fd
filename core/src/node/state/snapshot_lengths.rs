//! Decides which length to record for a snapshot that was just written to the store.
//!
//! The stored snapshot can differ in length from the written one for two reasons. The store may
//! have kept an earlier snapshot of the same position, which is allowed. Or it may have lost data.
//! In the second case the node must record the written length, so that the transfer thread detects
//! the damage instead of sending a truncated snapshot.

use std::collections::BTreeSet;

use super::NodeState;
use crate::raft::{Position, Raft, Term};

/// What the node knows about earlier snapshots that its store may have kept.
pub(super) struct SnapshotLengths {
    /// The node's term at startup. An earlier process may have left snapshots up to this term.
    first_term: Term,
    /// The position and length of each snapshot written since then, unless it is superseded.
    written: BTreeSet<(Position, u64)>,
}

impl SnapshotLengths {
    pub(super) fn new(raft: &Raft) -> SnapshotLengths {
        SnapshotLengths {
            first_term: raft.term(),
            written: BTreeSet::new(),
        }
    }
}

impl NodeState {
    /// Returns the length to record for the snapshot at `last`. The node has just passed `written`
    /// bytes to the store, and has then found `stored` bytes there.
    #[doc(hidden)]
    pub fn choose_snapshot_length(&mut self, last: Position, written: u64, stored: u64) -> u64 {
        let current = self.raft.snapshot().map(|snapshot| snapshot.last);
        let known = &mut self.snapshot_lengths;
        known.written.retain(|(other, _)| Some(*other) >= current);
        known.written.insert((last, written));
        // A shorter snapshot from an earlier process looks like a truncated one, so it counts as
        // damaged. That only costs a new snapshot, whereas a truncated one could corrupt a state.
        let is_from_earlier_process = last.term <= known.first_term && stored > written;
        if is_from_earlier_process || known.written.contains(&(last, stored)) {
            stored
        } else {
            written
        }
    }
}
