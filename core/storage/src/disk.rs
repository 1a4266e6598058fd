//! The storage on disk.
//!
//! | file | contents |
//! |---|---|
//! | `log-N.biglock` | a [segment](log::segment) of the log: everything written from write N on |
//! | `log.next` | the next segment, [prepared](log::segment::Spare) while the log is busy |
//! | `*.old` | a file that is no longer needed, and will be [freed](space::old_files) |
//! | `snapshot-I-T.biglock` | a [snapshot] up to the entry with index I and term T |
//! | `identity.biglock` | the [identity] of the directory and of its cluster |
//! | `biglock.writes` | the [numbers](log::write_numbers) of the last begun and durable writes |
//! | `commands.biglock` | the node's [notes](command_notes) on decoded commands |
//! | `lock` | locked by the process that uses the directory |
//! | `biglock.redb` | a database of format 1 to 3, until it is [migrated](crate::compat::redb) |
//!
//! Each batch is one record at the end of the log, and one fsync. A snapshot is durable in its own
//! file before the record that names it is written. The log is never changed but at its end, and
//! segments are no longer needed when a snapshot covers their entries.
//!
//! Read [`storage`] for the path of a write, and [`opening`] for the start. The storage has
//! [one lock](shared) and [one thread](background).
//!
//! # After a crash
//!
//! Every write was durable before the next one began, so a crash can only damage the last record.
//! It is dropped if it is not whole, unless it is known to be acknowledged. Other damage is an
//! error: an acknowledged write that is missing, or a damaged record before another one.
//!
//! If it is unknown whether the last write was acknowledged, its record may exist only in the cache
//! of the operating system: Linux keeps it there after a failed fsync, and never writes it. The
//! same can be true for the blocks behind it. So the storage does not trust them, and begins a new
//! segment. The new segment repeats that record, is durable before anything relies on it, and takes
//! the place of the end of the one before.
//!
//! # While it runs
//!
//! After a failed read of the log, the next write begins a new segment. So a snapshot that covers
//! this write lets the storage delete the damaged one. The [store](snapshot::store) finds a deleted
//! directory.
//!
//! On a full disk, [the log comes first](space::shortage).
//!
//! The disk must write a sector of 512 bytes completely or not at all.

mod background;
mod command_notes;
pub(crate) mod error;
pub(crate) mod files;
mod held_files;
mod identity;
pub(crate) mod log;
mod opening;
pub(crate) mod salvage;
pub(crate) mod shared;
pub(crate) mod sizes;
pub(crate) mod snapshot;
mod snapshot_files;
mod space;
mod storage;
#[cfg(test)]
pub(crate) mod tests;

pub use snapshot_files::WithSnapshotFiles;
pub use storage::DiskStorage;
