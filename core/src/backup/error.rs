//! The error of all operations on backups.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

use crate::storage::descriptor_limit::explain;
use crate::storage::write_access;
use crate::{ReadError, StorageError};

/// An error while taking, saving or restoring a backup.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The node cannot confirm that its state is current, or it has stopped.
    #[error(transparent)]
    Unavailable(#[from] ReadError),
    /// The storage failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The input is truncated, corrupt, written by a newer release or not a backup at all, or the
    /// new cluster would start with an impossible index or term. The text says what is wrong and
    /// how to fix it.
    #[error("{0}")]
    Invalid(String),
    /// Reading the input failed.
    #[error("cannot read the backup: {0}")]
    Input(#[source] io::Error),
    /// The file exists already, or cannot be written.
    #[error("cannot write {}: {}", path.display(), write_access::explain(.source))]
    Output {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// All bytes were written, but a later step failed. The file was kept.
    #[error(
        "the whole backup was written to {}, so check and copy that file; the next step failed: \
         {}",
        path.display(),
        explain(.source)
    )]
    #[non_exhaustive]
    Kept {
        /// The file's current path.
        path: PathBuf,
        /// The step that failed, with its cause.
        source: io::Error,
    },
    /// A node has used the storage before. Nothing was changed.
    #[error("the storage is not empty: restore the backup into a new one")]
    NotEmpty,
}
