//! Snapshots on disk, each in a file of its own.
//!
//! A file gets its final name when it is durable. It becomes the latest snapshot when a record of
//! the log names it. The storage deletes older ones after that, and on opening all others.

pub(super) mod blocks;
pub(super) mod format;
pub(crate) mod store;
mod stream;
