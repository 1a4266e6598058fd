//! Reads the databases in which earlier versions kept a node's storage, with
//! [redb](https://docs.rs/redb). [`DiskStorage`](super::DiskStorage) moves their contents into files
//! of its own.
//!
//! After a crash, redb checks by checksum whether the last transaction is complete, and returns to
//! the one before if it is not. It cannot distinguish a last write that a crash interrupted from one
//! that the disk damaged later; the second would be a forgotten vote. So the database is
//! [examined](examine) without changing it, and `biglock.writes` distinguishes the two.

mod examine;
mod records;
mod snapshot;
#[cfg(test)]
mod tests;

use std::path::Path;

use self::records::Problem;
use super::StorageError;
use super::disk::migration::OldContents;
use super::disk::problem::{REPLACE, damaged, not_ours};
use super::disk::writes::Last;
use crate::raft::NodeId;

/// The cache of the database, in bytes. The default is a gigabyte.
const CACHE: usize = 4 << 20;

/// Reads and checks the whole database, without changing it. `last` has the numbers of the last
/// writes, if they are known.
pub(super) fn read(
    file: &Path,
    id: NodeId,
    last: Option<&Last>,
) -> Result<OldContents, StorageError> {
    examine::examine(file, id, last).map_err(unreadable(file))
}

/// The error for a problem with the contents of a file.
fn unreadable(file: &Path) -> impl Fn(Problem) -> StorageError {
    move |problem| match problem {
        Problem::NotOurs(what) => not_ours(file, what),
        Problem::Damaged(what) => damaged(file, what),
        Problem::Unreadable(cause) => StorageError::new(format!(
            "can't read {}: {cause} (is it a database of Biglock? Check the disk; if it is damaged, {REPLACE})",
            file.display()
        )),
    }
}
