//! The floor of a commit: the time of its messages and of its durable writes without Raft.

use std::path::Path;
use std::time::Duration;

use crate::commit::cluster::Kind;
use crate::election::floor::MessageFloor;
use crate::support::disk::ParallelWrites;
use crate::support::nodes::Store;

/// What a commit needs at least: a request to the followers and the replies of a majority. With
/// durable storage also a raw write on every node at the same time.
pub struct CommitFloor {
    messages: MessageFloor,
    writes: Option<ParallelWrites>,
}

impl CommitFloor {
    /// Starts the endpoints, and creates the files under `scratch`.
    ///
    /// # Panics
    /// If the system provides no sockets or files.
    pub fn start(kind: Kind, scratch: &Path) -> CommitFloor {
        let writes = || ParallelWrites::open(scratch, kind.nodes).expect("a folder");
        CommitFloor {
            messages: MessageFloor::start(kind.wire, kind.nodes, false),
            writes: (kind.store == Store::Durable).then(writes),
        }
    }

    /// Measures it once.
    ///
    /// # Panics
    /// If the disk fails, or a message is lost.
    pub fn measure(&mut self) -> Duration {
        let writes = self.writes.as_mut();
        let write = writes.map(|writes| writes.write().expect("a disk without errors"));
        let messages = self.messages.round_trip().expect("no message is lost");
        messages + write.unwrap_or_default()
    }
}
