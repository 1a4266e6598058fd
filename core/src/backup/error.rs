//! The error of all operations on backups.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

use crate::{ReadError, StorageError};

/// Why a backup was not taken, saved or restored.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The node cannot confirm that its state is current, or it has stopped.
    #[error(transparent)]
    Unavailable(#[from] ReadError),
    /// The storage failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The input is truncated, damaged, of a later release, or no backup, or the new cluster would
    /// begin with an impossible index or term. The text has the reason and the remedy.
    #[error("{0}")]
    Invalid(String),
    /// The input failed.
    #[error("cannot read the backup: {0}")]
    Input(#[source] io::Error),
    /// The file exists already, or cannot be written.
    #[error("cannot write {}: {source}", path.display())]
    Output {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// All bytes were written, and a later step failed. The file was kept.
    #[error(
        "check and copy {}, which has all bytes of the backup; the next step failed: {source}",
        path.display()
    )]
    #[non_exhaustive]
    Kept {
        /// The present name of the file.
        path: PathBuf,
        /// The step that failed, with its cause.
        source: io::Error,
    },
    /// A node has used the storage before. Nothing was changed.
    #[error("the storage is not empty: restore the backup into a new one")]
    NotEmpty,
}
