//! The error of a storage.

use std::error::Error as StdError;
use std::io;
use std::sync::Arc;

use thiserror::Error;

/// The error of a [`Storage`](crate::Storage). After a failed write the node stops and retries
/// nothing, because the contents of the disk are unknown. After a failed read it replaces the data
/// with a new snapshot if it can, and stops otherwise.
#[derive(Clone, Debug, Error)]
#[error("storage: {message}")]
pub struct StorageError {
    message: String,
    /// The length of the message without its remedy.
    problem: usize,
    /// Whether stored data is lost. Otherwise a write has failed.
    is_loss: bool,
    #[source]
    source: Option<Arc<dyn StdError + Send + Sync>>,
}

impl StorageError {
    /// An error whose message names what failed, where, and the remedy.
    pub fn new(message: impl Into<String>) -> StorageError {
        let message = message.into();
        StorageError {
            problem: message.len(),
            message,
            is_loss: false,
            source: None,
        }
    }

    /// An error whose remedy is left out where the node solves the problem itself.
    pub(crate) fn with_remedy(problem: String, remedy: &str) -> StorageError {
        StorageError {
            problem: problem.len(),
            ..StorageError::new(format!("{problem} ({remedy})"))
        }
    }

    /// The error behind a failed read of [`SnapshotData`](crate::SnapshotData).
    pub(crate) fn of_read(error: &io::Error) -> StorageError {
        let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
        let other = || StorageError::new(format!("a snapshot cannot be read: {error}"));
        inner.cloned().unwrap_or_else(other)
    }

    /// What failed and where, without the remedy.
    pub(crate) fn problem(&self) -> &str {
        &self.message[..self.problem]
    }

    /// The same error, for data that was stored and cannot be read.
    pub(crate) fn into_loss(mut self) -> StorageError {
        self.is_loss = true;
        self
    }

    /// Why a node stops because of this error.
    pub(crate) fn reason(&self) -> &'static str {
        match self.is_loss {
            true => "it cannot read its data",
            false => "a write failed",
        }
    }

    /// The same error with its cause.
    pub fn caused_by(mut self, source: impl StdError + Send + Sync + 'static) -> StorageError {
        self.source = Some(Arc::new(source));
        self
    }
}
