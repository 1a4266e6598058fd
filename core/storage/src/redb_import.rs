//! Support for storage formats 1 to 3, which kept all data in a [redb](https://docs.rs/redb)
//! database. [`DiskStorage`](crate::DiskStorage) calls [`migrate`] when it opens a data directory.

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
pub(crate) use migration::DATABASE;

/// Migrates the directory's redb database, if any, to the current log format. `last` is the content
/// of `biglock.writes`, if readable. Returns a warning if a torn write was discarded.
#[cfg(feature = "redb")]
pub(crate) fn migrate(
    shared: &Shared,
    id: NodeId,
    last: Option<&LastWrites>,
) -> Result<Option<String>, StorageError> {
    // If the database's deletion was lost, `last` counts the writes to the newer log. The database
    // lacks those writes, but that is no damage as long as the log has them.
    let read_superseded = |file: &std::path::Path| {
        let acknowledged = last?.acknowledged;
        let old = database::read(file, id, None).ok()?;
        let written = migration::newer_write(shared, id, &old).ok()??;
        (written >= acknowledged).then_some(old)
    };
    migration::run(shared, id, |file| {
        database::read(file, id, last).or_else(|error| read_superseded(file).ok_or(error))
    })
}

/// Fails if the directory contains a redb database, which this build cannot read.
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
