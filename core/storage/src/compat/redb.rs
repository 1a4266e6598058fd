//! The data folders of formats 1 to 3, which are databases of [redb](https://docs.rs/redb).
//! [`DiskStorage`](crate::DiskStorage) calls [`migrate`] when it opens a folder.

#[cfg(feature = "redb")]
mod database;
mod migration;
#[cfg(feature = "redb")]
mod overlay;
#[cfg(feature = "redb")]
mod tables;
#[cfg(test)]
mod tests;

use biglock_raft::NodeId;

use crate::StorageError;
use crate::disk::log::write_numbers::LastWrites;
use crate::disk::shared::Shared;

/// If the folder has a database, moves its contents into the log. `last` has the numbers of the
/// last writes, if they are known. Returns a sentence about an interrupted write that was dropped.
#[cfg(feature = "redb")]
pub(crate) fn migrate(
    shared: &Shared,
    id: NodeId,
    last: Option<&LastWrites>,
) -> Result<Option<String>, StorageError> {
    migration::run(shared, id, |file| database::read(file, id, last))
}

/// Refuses a folder that has a database.
#[cfg(not(feature = "redb"))]
pub(crate) fn migrate(
    shared: &Shared,
    id: NodeId,
    _: Option<&LastWrites>,
) -> Result<Option<String>, StorageError> {
    let why = "an earlier version of Biglock wrote this database, and this program can't read it; \
        build it with the feature `redb` of the package `biglock`, which migrates the contents to \
        the current format";
    migration::run(shared, id, |file| {
        Err(crate::disk::error::refused(file, why))
    })
}
