//! Former methods of `Node` and `Inbox`, and former fields of `Config`.

use super::node_fields::either;
use crate::node::NodeThreads;
use crate::raft::Settings;
use crate::{Config, Inbox, Node, ReadError};

impl Config {
    /// Uses the former field for each setting whose new field has its default.
    #[allow(deprecated, reason = "the one place that reads the former fields")]
    pub(crate) fn apply_former_fields(&self, to: &mut Settings) {
        let default = Config::new(0, []);
        to.heartbeat = either(to.heartbeat, self.heartbeat, default.heartbeat);
        to.max_in_flight = either(to.max_in_flight, self.max_in_flight, default.max_in_flight);
        to.max_unapplied = either(to.max_unapplied, self.max_unapplied, default.max_unapplied);
        to.max_reads = either(to.max_reads, self.max_reads, default.max_reads);
        to.snapshot_every = either(
            to.snapshot_every,
            self.snapshot_every,
            default.snapshot_every,
        );
        to.keep_entries = either(to.keep_entries, self.keep_entries, default.keep_entries);
    }
}

impl Node {
    /// The former name of [`Node::max_command_bytes`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `Node::max_command_bytes`")]
    pub fn max_command(&self) -> usize {
        self.max_command_bytes()
    }

    /// The former name of [`Node::read_barrier`].
    ///
    /// # Errors
    /// As [`read_barrier`](Node::read_barrier).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `Node::read_barrier`")]
    pub fn read(&self) -> Result<(), ReadError> {
        self.read_barrier()
    }

    /// The former name of [`Node::internals`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `Node::internals`")]
    pub fn engine(&self) -> &NodeThreads {
        self.internals()
    }
}

impl Inbox {
    /// The former name of [`Inbox::node`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `Inbox::node`")]
    pub fn engine(&self) -> &NodeThreads {
        self.node()
    }
}
