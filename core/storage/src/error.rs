//! The error of a storage.

use std::error::Error as StdError;
use std::io;
use std::sync::Arc;

use thiserror::Error;

use crate::{descriptor_limit, inodes};

/// An error from a [`Storage`](crate::Storage). After a failed write the node stops and retries
/// nothing, because the contents of the disk are unknown. After a failed read it replaces the data
/// with a new snapshot if it can, and stops otherwise. A snapshot that runs [out of disk
/// space](StorageError::no_room) is abandoned, and the node continues.
#[derive(Clone, Debug, Error)]
#[error("storage: {message}")]
pub struct StorageError {
    message: String,
    /// The length of the message without its remedy.
    problem: usize,
    /// True if stored data could not be read, and false if a write failed.
    is_loss: bool,
    /// True if the storage ran out of space and kept none of the data, so that it is still usable.
    is_refusal: bool,
    /// True if only a limit on file descriptors is at fault, and neither the disk nor the data.
    lacks_descriptors: bool,
    #[source]
    source: Option<Arc<dyn StdError + Send + Sync>>,
}

impl StorageError {
    /// Creates an error. The message should say what failed, where, and how to fix it.
    pub fn new(message: impl Into<String>) -> StorageError {
        let message = message.into();
        StorageError {
            problem: message.len(),
            message,
            is_loss: false,
            is_refusal: false,
            lacks_descriptors: false,
            source: None,
        }
    }

    /// Creates an out-of-space error. Return it only if the storage **has kept none of the data and
    /// can accept further calls**, and never after a failed fsync of the log. The message should
    /// identify the disk.
    ///
    /// If the data includes a snapshot, the node abandons the snapshot, and tries again when the
    /// next one is due. An error of a [`SnapshotStore`](crate::SnapshotStore) has the same effect
    /// if it is [caused by](StorageError::caused_by) an [`io::Error`] for a full disk or an
    /// exceeded quota.
    pub fn no_room(message: impl Into<String>) -> StorageError {
        StorageError::new(message).into_refusal()
    }

    /// Marks this error as an out-of-space error, like one from [`no_room`](StorageError::no_room).
    #[doc(hidden)]
    pub fn into_refusal(mut self) -> StorageError {
        self.is_refusal = true;
        self
    }

    /// Whether this is an out-of-space error from [`no_room`](StorageError::no_room).
    #[doc(hidden)]
    pub fn is_refusal(&self) -> bool {
        self.is_refusal
    }

    /// Whether a full disk caused this error. Unlike with `is_refusal`, part of the data may have
    /// been written.
    #[doc(hidden)]
    pub fn lacks_space(&self) -> bool {
        self.is_refusal
            || self
                .source
                .as_deref()
                .is_some_and(|why| means_no_space(why))
    }

    /// Creates an error with advice for the operator (`remedy`). The advice can be omitted later,
    /// if the node repairs the problem itself.
    ///
    /// If `problem` reports a limit on file descriptors or inodes, advice for that limit replaces
    /// `remedy`.
    #[doc(hidden)]
    pub fn with_remedy(problem: String, remedy: &str) -> StorageError {
        let Some(raise) = descriptor_limit::remedy(&problem) else {
            let remedy = inodes::remedy(&problem).unwrap_or(remedy);
            return StorageError::with_fixed_remedy(problem, remedy);
        };
        let remedy = format!("{raise}; the disk is not at fault, so keep the data directory");
        StorageError {
            lacks_descriptors: true,
            ..StorageError::with_fixed_remedy(problem, &remedy)
        }
    }

    /// Like `with_remedy`, for advice that applies whatever the cause is.
    pub(crate) fn with_fixed_remedy(problem: String, remedy: &str) -> StorageError {
        StorageError {
            problem: problem.len(),
            ..StorageError::new(format!("{problem} ({remedy})"))
        }
    }

    /// The error behind a failed read of [`SnapshotData`](crate::SnapshotData).
    #[doc(hidden)]
    pub fn of_read(error: &io::Error) -> StorageError {
        let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
        let other = || StorageError::new(format!("a snapshot cannot be read: {error}"));
        inner.cloned().unwrap_or_else(other)
    }

    /// What failed and where, without the remedy.
    #[doc(hidden)]
    pub fn problem(&self) -> &str {
        &self.message[..self.problem]
    }

    /// Marks the error as a failure to read stored data, rather than a failed write.
    #[doc(hidden)]
    pub fn into_loss(mut self) -> StorageError {
        self.is_loss = true;
        self
    }

    /// Why a node stops because of this error.
    #[doc(hidden)]
    pub fn reason(&self) -> &'static str {
        if self.lacks_descriptors {
            "it ran out of file descriptors"
        } else if self.is_loss {
            "it cannot read its data"
        } else {
            "a write failed"
        }
    }

    /// Attaches the underlying cause.
    pub fn caused_by(mut self, source: impl StdError + Send + Sync + 'static) -> StorageError {
        self.source = Some(Arc::new(source));
        self
    }
}

/// Whether the error or any of its causes reports a full disk, an exceeded quota or a file size
/// limit.
pub fn means_no_space(error: &(dyn StdError + 'static)) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    match error.downcast_ref::<io::Error>() {
        // Use `get_ref`, because `io::Error::source` skips the wrapped error itself.
        Some(error) => {
            matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
                || error.get_ref().is_some_and(|inner| means_no_space(inner))
        }
        None => error.source().is_some_and(means_no_space),
    }
}
