//! The errors of a state machine that can fail, and of a state on disk that does not fit the log.

use std::error::Error as StdError;
use std::sync::Arc;

use biglock_storage::means_no_room;
use thiserror::Error;

use crate::StorageError;
use crate::raft::{ClusterId, Position};

/// Any error. The operator `?` converts other errors and strings into it.
pub type BoxError = Box<dyn StdError + Send + Sync>;

type Cause = Arc<dyn StdError + Send + Sync>;

/// The step in which a [`StateMachine`](crate::StateMachine) failed. The source is its own error.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum StateMachineError {
    /// It could not apply a command.
    #[error("could not apply entry {index}: {source}")]
    #[non_exhaustive]
    Apply {
        /// The index of the command.
        index: u64,
        /// The error of the state machine.
        source: Cause,
    },
    /// It could not end a batch.
    #[error("could not end the batch up to entry {index}: {source}")]
    #[non_exhaustive]
    EndBatch {
        /// The index of the last entry of the batch.
        index: u64,
        /// The error of the state machine.
        source: Cause,
    },
    /// It could not freeze its state, or could not produce the data of a snapshot.
    #[error("could not take a snapshot at entry {index}: {source}")]
    #[non_exhaustive]
    Snapshot {
        /// The index of the last applied entry.
        index: u64,
        /// The error of the state machine.
        source: Cause,
    },
}

impl StateMachineError {
    /// The error for the callers, if this is a snapshot that has found no room.
    pub(crate) fn lack_of_room(&self) -> Option<StorageError> {
        let lacks_room = matches!(self, Self::Snapshot { source, .. } if means_no_room(&**source));
        lacks_room.then(|| {
            let remedy = "check that the disk of the state machine has room";
            StorageError::with_remedy(format!("the state machine {self}"), remedy).into_refusal()
        })
    }
}

const REMEDY: &str = "start the node with the state that belongs to its storage, or with an empty \
                      state, which it rebuilds from its snapshot and its log";

/// Why a node cannot start with the state that its state machine has
/// [on disk](crate::StateMachine#a-state-on-disk). That state was not changed.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ResumeError {
    /// The state machine could not read its bookmarks.
    #[error("the state machine could not read its bookmarks: {0}")]
    Unreadable(#[source] Cause),
    /// A bookmark is damaged, missing or out of order.
    #[error(
        "bookmark {number} of the state machine is damaged, or does not follow the one before it: \
         {REMEDY}"
    )]
    #[non_exhaustive]
    Damaged {
        /// Its place in the list, counted from 1.
        number: usize,
    },
    /// A later release of Biglock wrote the bookmarks.
    #[error(
        "a later release of Biglock wrote the bookmarks of the state machine: install that release"
    )]
    LaterRelease,
    /// The state contains entries that the log lacks. The storage is new, or an old copy.
    #[error(
        "the state machine is ahead of the log: it has applied entry {state}, and the log ends at \
         entry {log}. The storage is new, or older than the state: start the node with the storage \
         that belongs to this state. If that is lost, remove the node from its cluster, and add it \
         again with an empty storage and an empty state"
    )]
    #[non_exhaustive]
    Ahead {
        /// The index of the last entry in the state.
        state: u64,
        /// The index of the last entry in the log.
        log: u64,
    },
    /// The state belongs to another cluster.
    #[error(
        "the state machine belongs to another cluster: to {:016x}, and the log to {:016x}; \
         {REMEDY}",
        state.0,
        log.0
    )]
    #[non_exhaustive]
    OtherCluster {
        /// The cluster of the state.
        state: ClusterId,
        /// The cluster of the log.
        log: ClusterId,
    },
    /// The last entry in the state is no entry of this log.
    #[error(
        "the state machine belongs to another log: this one has no such entry {} of {}; {REMEDY}",
        state.index,
        state.term
    )]
    #[non_exhaustive]
    OtherLog {
        /// The last entry in the state.
        state: Position,
    },
}
