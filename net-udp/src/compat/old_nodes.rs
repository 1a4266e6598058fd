//! The nodes of release 0.1.0, which know no fragments. Such a node answers a greeting with its
//! status report.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::{NodeId, Time};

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
