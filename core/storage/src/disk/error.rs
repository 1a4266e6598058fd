//! Constructors for storage errors. Each puts the file, the cause and the remedy into a single
//! message, because errors are also sent over the network.

use std::fmt::Display;
use std::io;
use std::path::Path;

use biglock_raft::NodeId;

use crate::error::means_no_space;
use crate::{StorageError, inodes, write_access};

/// The remedy for a node that lost data. The node cannot know whether it is the only member, or
/// whether the others have the same fault, so the advice must be safe in those cases too.
pub(crate) const REPLACE: &str = "keep all remaining files, which may be the only copy. If the \
    other members still serve your data, remove this node from the cluster, and add one with a new \
    id and a new directory. If there are none, or a majority cannot be started with its data, \
    follow `biglock recover --help`";

/// The remedy for a node that was given the wrong directory. If two members with swapped volumes
/// got empty directories instead, they would bootstrap a second cluster.
pub(crate) const OWN_DIRECTORY: &str = "each node needs a directory of its own, and a node that \
    has run before needs the one that it had, never an empty one";

/// An error with the failed operation, the cause and the remedy.
pub(crate) fn failed(action: &str, file: &Path, cause: impl Display, remedy: &str) -> StorageError {
    let problem = format!("can't {action} {}: {cause}", file.display());
    StorageError::with_remedy(inodes::add_cause(problem, file), remedy)
}

/// The error for a file that cannot be written.
pub(crate) fn unwritable<E: Display>(file: &Path) -> impl Fn(E) -> StorageError {
    move |cause| {
        let remedy = write_access::remedy(&cause);
        let remedy = remedy.unwrap_or("check that the disk has space and is sound");
        let remedy = format!("{remedy}, then start the node again");
        failed("write", file, cause, &remedy)
    }
}

/// The error for a failed fsync at startup. Linux reports the failure only once, so a later start
/// can succeed although the data has not reached the disk.
pub(super) fn unsynced(file: &Path) -> impl Fn(io::Error) -> StorageError {
    let remedy = "check that the disk has space and is sound. If the directory is a fresh copy, \
        keep the original, and copy it again before you start the node";
    move |cause| failed("fsync", file, cause, remedy)
}

/// The error for a failed snapshot write. The incomplete file is deleted, so a full disk is
/// reported as a harmless `no_room` error.
pub(super) fn unsaved(file: &Path) -> impl Fn(io::Error) -> StorageError {
    let remedy = "check that the disk has space for a further snapshot";
    move |cause| {
        if means_no_space(&cause) {
            failed("write", file, cause, remedy).into_refusal()
        } else {
            unwritable(file)(cause)
        }
    }
}

/// The error for a file that cannot be read.
pub(crate) fn unreadable<E: Display>(file: &Path) -> impl Fn(E) -> StorageError {
    move |cause| {
        // The storage opens every file for writing too, even to read it.
        if write_access::remedy(&cause) == Some(write_access::READ_ONLY) {
            return failed("open", file, cause, write_access::READ_ONLY);
        }
        let remedy = format!(
            "check the disk, and that this user may read and write the file; if it is damaged, \
             {REPLACE}"
        );
        failed("read", file, cause, &remedy)
    }
}

/// The error for a file that this node cannot use. `why` includes the remedy.
pub(crate) fn refused(file: &Path, why: impl Display) -> StorageError {
    StorageError::new(format!("{}: {why}", file.display()))
}

/// The error for a file whose content is damaged or lost.
pub(crate) fn damaged(file: &Path, what: impl Display) -> StorageError {
    let problem = format!("{}: it is damaged: {what}", file.display());
    StorageError::with_remedy(problem, &format!("check the disk; {REPLACE}"))
}

/// The error for a directory or a file that has disappeared while the storage uses it.
pub(super) fn vanished(path: &Path) -> StorageError {
    vanished_with_detail(path, "")
}

/// The error for an active segment that has disappeared, if the log cannot continue in a new one.
pub(super) fn vanished_without_successor(path: &Path, cause: &io::Error) -> StorageError {
    let cause = write_access::explain(cause);
    vanished_with_detail(
        path,
        &format!(", and no new log file can be created: {cause}"),
    )
}

fn vanished_with_detail(path: &Path, detail: &str) -> StorageError {
    let path = path.display();
    let problem = format!("{path} was deleted, moved or replaced while the node used it{detail}");
    let remedy = format!("if it was only moved, start the node with it; otherwise {REPLACE}");
    StorageError::with_fixed_remedy(problem, &remedy)
}

/// Like [`unreadable`], but reports an unexpected end of file as corruption. `part` names what was
/// being read.
pub(super) fn truncated(file: &Path, part: &str) -> impl Fn(io::Error) -> StorageError {
    move |error| match error.kind() {
        io::ErrorKind::UnexpectedEof => damaged(file, format!("its {part} is missing")),
        _ => unreadable(file)(error),
    }
}

/// The error for a call that breaks the contract of the storage.
pub(super) fn misused(file: &Path, what: impl Display) -> StorageError {
    let why = format!("{what} (this is a bug in Biglock; please report it)");
    refused(file, why)
}

/// The message for an unsupported format version. `known` lists the supported versions.
pub(crate) fn unknown_format(version: u8, known: &str) -> String {
    format!(
        "it is of format {version}, and this version of Biglock knows {known}; use the version \
         that wrote it"
    )
}

/// The message for node `id` when it finds that the log belongs to node `owner`.
pub(crate) fn other_owner(owner: NodeId, id: NodeId) -> String {
    format!(
        "it belongs to {owner}, and this is {id}; delete nothing, and check the id, the path and \
         the mounted volume: {OWN_DIRECTORY}"
    )
}
