//! Snapshots (section 7): a stored state replaces the log entries that led to it.
//!
//! The data of a snapshot is in memory, or in files. With files, the protocol decides which chunk
//! is sent or written next. A thread reads and writes the data without the lock, and reports the
//! result.

mod compact;
mod pause;
mod receive;
mod send;
pub(super) mod state;
pub(super) mod types;
