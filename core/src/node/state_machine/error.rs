//! The errors of a state machine.

use std::error::Error as StdError;
use std::io;
use std::sync::Arc;

use biglock_storage::means_no_space;
use thiserror::Error;

use crate::StorageError;
use crate::node::decoding::UnencodableState;

/// The error of a state machine that cannot restore a snapshot.
#[derive(Clone, Debug, Error)]
#[error("{message}")]
pub struct RestoreError {
    message: String,
    #[source]
    source: Option<Cause>,
    /// Set if this error really comes from another operation, such as applying a command. The apply
    /// thread uses `RestoreError` to carry all state machine failures.
    pub(in crate::node) failed_step: Option<Box<StateMachineError>>,
}

impl RestoreError {
    /// Creates an error. The message should say what went wrong and how to fix it.
    pub fn new(message: impl Into<String>) -> RestoreError {
        RestoreError {
            message: message.into(),
            source: None,
            failed_step: None,
        }
    }

    /// The error for a snapshot that the storage cannot read. Its message includes the I/O error's
    /// text, which names the file and says how to fix the problem.
    pub(crate) fn unreadable(why: io::Error) -> RestoreError {
        RestoreError::new(format!(
            "the snapshot cannot be read, check the disk: {why}"
        ))
        .caused_by(why)
    }

    /// Wraps any state machine failure as a `RestoreError`, the type that `ApplyResult::Failed`
    /// holds.
    pub(crate) fn of(step: StateMachineError) -> RestoreError {
        let mut error = RestoreError::new(step.to_string()).caused_by(step.clone());
        error.failed_step = Some(Box::new(step));
        error
    }

    /// Attaches the underlying cause.
    pub fn caused_by(mut self, source: impl StdError + Send + Sync + 'static) -> RestoreError {
        self.source = Some(Arc::new(source));
        self
    }
}

/// Any error. The operator `?` converts other errors and strings into it.
pub type BoxError = Box<dyn StdError + Send + Sync>;

pub(in crate::node) type Cause = Arc<dyn StdError + Send + Sync>;

/// The step in which a [`StateMachine`](crate::StateMachine) failed. `source` is the error that it
/// returned.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum StateMachineError {
    /// The state machine could not apply a command.
    #[error("could not apply entry {index}: {source}")]
    #[non_exhaustive]
    Apply {
        /// The index of the command.
        index: u64,
        /// The error of the state machine.
        source: Cause,
    },
    /// The state machine's `end_batch` failed.
    #[error("could not end the batch up to entry {index}: {source}")]
    #[non_exhaustive]
    EndBatch {
        /// The index of the last entry of the batch.
        index: u64,
        /// The error of the state machine.
        source: Cause,
    },
    /// The state machine's `next_deadline` failed.
    #[error("could not name its next deadline after entry {index}: {source}")]
    #[non_exhaustive]
    NextDeadline {
        /// The index of the last applied entry.
        index: u64,
        /// The error of the state machine.
        source: Cause,
    },
    /// The state machine could not freeze or serialize its state for a snapshot.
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
    /// Whether a snapshot failed because the typed state does not survive encoding.
    pub(crate) fn is_unencodable_state(&self) -> bool {
        matches!(self, Self::Snapshot { source, .. } if source.is::<UnencodableState>())
    }

    /// If a snapshot failed because the disk is full, returns the `StorageError` to report to the
    /// callers that requested it. Returns `None` for any other failure.
    pub(crate) fn lack_of_space(&self) -> Option<StorageError> {
        let lacks_space =
            matches!(self, Self::Snapshot { source, .. } if means_no_space(&**source));
        lacks_space.then(|| {
            let remedy = "check that the disk of the state machine has space";
            StorageError::with_remedy(format!("the state machine {self}"), remedy).into_refusal()
        })
    }
}
