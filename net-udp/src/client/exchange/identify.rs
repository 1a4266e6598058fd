//! Finds out which nodes are at the configured addresses, for a request that is about one specific
//! node. It sends leader queries, because the reply contains the sender's node ID, needs no
//! majority, and is harmless at any other node.

use super::Exchange;
use crate::codec::cluster_tag::ClusterTag;

impl Exchange<'_> {
    fn has_cluster(&self) -> bool {
        self.client.has_members || self.client.binding.tag() != ClusterTag::UNKNOWN
    }

    /// Whether the request is about one specific node, and has no working address for it. The
    /// address from the member list may be unreachable, for example on a private network.
    pub(super) fn misses_node(&self) -> bool {
        let is_identified = |to| self.client.servers.is_identified(to);
        let is_silent =
            self.client.is_overdue && !self.destination.address.is_some_and(is_identified);
        // For a `sought` node, the search itself tries the addresses until a cluster has answered.
        self.sought.is_some() && self.has_cluster()
            || self.search.target().only().is_some() && is_silent
    }

    /// If the request misses its node, queries the configured addresses that have not replied yet.
    /// A new client waits until it has chosen its cluster.
    pub(super) fn identify_addresses(&mut self) {
        if self.is_choosing() || !self.misses_node() {
            return;
        }
        let mut addresses = self.client.servers.unidentified();
        addresses.retain(|at| self.sought.is_some() || self.destination.address != Some(*at));
        for address in addresses {
            self.client.send_query(address);
        }
    }
}
