//! Measures a lower bound for commit latency: a commit's messages and durable write, without Raft.

use std::path::Path;
use std::time::Duration;

use crate::election::baseline::MessageBaseline;
use crate::support::disk::Disk;
use crate::support::nodes::Store;

/// Measures the minimum work of a commit: one round trip to a majority, plus one write and fsync of
/// a plain file if the storage is durable. Only one write counts, because the nodes can write in
/// parallel.
pub struct CommitBaseline {
    messages: MessageBaseline,
    disk: Option<Disk>,
}

impl CommitBaseline {
    /// Opens the sockets, and for durable storage creates the file under `scratch`.
    ///
    /// # Panics
    /// If the system provides no sockets or files.
    pub fn start(nodes: usize, store: Store, scratch: &Path) -> CommitBaseline {
        let disk = || Disk::open(scratch).expect("a directory");
        CommitBaseline {
            messages: MessageBaseline::start(nodes, false),
            disk: (store == Store::Durable).then(disk),
        }
    }

    /// Takes one sample, and returns `(round-trip time, disk write time)`. The write time is zero
    /// for in-memory storage.
    ///
    /// # Panics
    /// If the disk fails, or a message is lost.
    pub fn measure(&mut self) -> (Duration, Duration) {
        let disk = self.disk.as_mut();
        // Do not pause around the write, because back-to-back commits keep the disk busy too.
        let write = disk.map(|disk| disk.write().expect("a disk without errors"));
        if write.is_some() {
            // Run an untimed round trip to warm the CPU caches again after the disk write.
            self.messages.round_trip().expect("no message is lost");
        }
        let messages = self.messages.round_trip().expect("no message is lost");
        (messages, write.unwrap_or_default())
    }
}
