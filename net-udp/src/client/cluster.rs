//! What a client knows about its cluster. It does no I/O.

pub(super) mod binding;
pub(super) mod servers;

use biglock::NodeId;

use binding::Binding;
use servers::Servers;

/// What all lanes of a client know. A lane works on its own copy during a request, and publishes
/// that copy afterwards if it has changed. Where two copies differ, the later one wins, because an
/// outdated address or leader only costs a retry. The binding never changes once it is made.
pub(crate) struct Knowledge {
    pub(super) servers: Servers,
    /// The node that the next request tries first.
    pub(super) first_node: NodeId,
    pub(super) binding: Binding,
}

impl Knowledge {
    /// Whether `other` may replace this knowledge without undoing the binding.
    pub(super) fn may_become(&self, other: &Knowledge) -> bool {
        let bound = self.binding.bound_tag();
        bound.is_none() || bound == other.binding.bound_tag()
    }
}
