//! The events that a node with `--events` writes to standard output: one JSON object per line.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// One event, which is one line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum NodeEvent {
    /// The storage was read: term and vote as the previous run of the node left them.
    Loaded {
        /// The node that reports the event.
        node: u64,
        /// The term that the node continues from.
        term: u64,
        /// The node's vote in that term.
        voted_for: Option<u64>,
    },
    /// The node is running.
    Started {
        /// The node that reports the event.
        node: u64,
        /// The address that the node listens on.
        listen: SocketAddr,
    },
    /// Term and vote became durable. These events are in the order of the writes.
    Durable {
        /// The node that reports the event.
        node: u64,
        /// The term.
        term: u64,
        /// The vote in that term.
        voted_for: Option<u64>,
    },
    /// The term or the known leader changed.
    Leadership {
        /// The node that reports the event.
        node: u64,
        /// The number of the change in this run of the node, from 1. Two changes in quick
        /// succession may be written in reverse order.
        change: u64,
        /// The term.
        term: u64,
        /// The leader of that term, if the node knows it.
        leader: Option<u64>,
    },
    /// Events are missing here, because standard output was not read.
    Dropped {
        /// The node that reports the event.
        node: u64,
        /// The number of missing events.
        events: u64,
    },
    /// The node has shut down. This is its last event.
    Stopped {
        /// The node that reports the event.
        node: u64,
        /// The reason.
        why: String,
    },
}
