//! The errors of the storage. Each names the file, the cause and the remedy in one text, because
//! errors are also sent over the network.

use std::error::Error as StdError;
use std::fmt::Display;
use std::path::Path;

use crate::StorageError;
use crate::raft::Term;

/// The remedy for a node that lost its storage.
pub(in crate::storage) const REPLACE: &str = "remove this node from the cluster and let it join under a new id, with a new folder: its vote is lost";

pub(in crate::storage) type Cause = Box<dyn StdError + Send + Sync>;

/// An error with the failed operation, the cause and the remedy.
pub(in crate::storage) fn failed<E: Into<Cause>>(
    what: impl Fn() -> String,
    remedy: &str,
) -> impl Fn(E) -> StorageError {
    move |cause| StorageError::new(format!("{}: {} ({remedy})", what(), cause.into()))
}

/// The error for a file that cannot be written.
pub(super) fn unwritable<E: Into<Cause>>(file: &Path) -> impl Fn(E) -> StorageError {
    failed(
        move || format!("can't write {}", file.display()),
        "check that the disk has room and is sound, then start the node again",
    )
}

/// The error for a file that cannot be read.
pub(super) fn unreadable<E: Into<Cause>>(file: &Path) -> impl Fn(E) -> StorageError {
    move |cause| {
        StorageError::new(format!(
            "can't read {}: {} (check the disk, and that this user may read and write the file; if it is damaged, {REPLACE})",
            file.display(),
            cause.into()
        ))
    }
}

/// The error for a file whose content is damaged or lost.
pub(in crate::storage) fn damaged(file: &Path, what: impl Display) -> StorageError {
    StorageError::new(format!(
        "{}: it is damaged: {what} (check the disk; {REPLACE})",
        file.display()
    ))
}

/// The error for a sound file that this node cannot use. `what` includes the remedy.
pub(in crate::storage) fn not_ours(file: &Path, what: impl Display) -> StorageError {
    StorageError::new(format!("{}: {what}", file.display()))
}

/// The warning about a last `write` that is not whole. It cannot state that the write was not
/// acknowledged: a power failure can revert the [file](super::writes) that would show it.
pub(in crate::storage) fn dropped(
    file: &Path,
    write: &str,
    term: Term,
    last: u64,
    writes: u64,
) -> String {
    format!(
        "{}: it seems that a crash cut off {write}, which is dropped; what is kept: {term} and the log up to entry {last}, as of write {writes} (after a power failure, an acknowledged write that the disk has damaged looks the same)",
        file.display()
    )
}
