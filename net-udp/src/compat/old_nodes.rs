//! The nodes of release 0.1.0, which know no fragments: a command or a question must fit into one
//! datagram. Such a node answers a handshake with its status report.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::{Entry, NodeId, Time};

use crate::codec::{AnyAsk, HEADER, max_payload};

/// A node counts as old for this time after its report. Then it may have been upgraded.
const STAYS_OLD: Duration = Duration::from_secs(1);

/// The nodes that receive only whole messages.
#[derive(Default)]
pub(crate) struct OldNodes {
    until: BTreeMap<NodeId, Time>,
    /// Whether the warning about a datagram above the limit has been logged.
    pub(super) has_warned: bool,
}

impl OldNodes {
    pub(super) fn insert(&mut self, now: Time, node: NodeId) {
        self.until.insert(node, now + STAYS_OLD);
    }

    pub(crate) fn contains(&self, now: Time, node: NodeId) -> bool {
        self.until.get(&node).is_some_and(|until| now < *until)
    }
}

/// The bytes of a datagram besides a question: header, client, number, kind and length.
const BESIDE_QUESTION: usize = HEADER + 8 + 8 + 4 + 8;

/// The maximum length of the command or question of this request, with datagrams of this length.
pub(crate) fn command_limit(ask: &AnyAsk, datagram: usize) -> usize {
    match ask {
        AnyAsk::Session(request) => {
            // In a message between nodes, more bytes surround the command than in the request.
            let beside = Entry::OVERHEAD + request.size() - request.command_len();
            max_payload(datagram).saturating_sub(beside)
        }
        AnyAsk::Read(_) => datagram.saturating_sub(BESIDE_QUESTION),
        _ => 0,
    }
}
