//! The client's table of node addresses. *Configured* addresses come from its configuration, and
//! *learned* addresses from redirects and member lists.
//!
//! The node ID configured for an address is only an initial guess. An address is assigned to
//! whichever node last replied from it, so a service address or one DNS name for all nodes works.
//!
//! An active client refreshes its member list once a second. When replies are slow, it refreshes
//! about every tenth call, and at least every 30 seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use biglock::NodeId;

use crate::client::config::ClientConfig;
use crate::codec::MemberInfo;
use crate::peers::{Hosts, NodeAddress, Route, canonical};

/// The maximum number of node addresses to remember from redirects and member lists.
const MAX_LEARNED: usize = 64;

/// How many timeouts to tolerate before trying a node's next address: none if the node has never
/// replied, and one if it has, because then a lost datagram is the likely cause.
const MAX_TIMEOUTS: (u32, u32) = (0, 1);

/// Maps node IDs to the addresses at which the client tries to reach them.
#[derive(Clone)]
pub(crate) struct Servers {
    /// The address of the client's socket.
    local: SocketAddr,
    /// Tests whether an address belongs to another machine. It is injected because it needs I/O.
    is_remote: fn(SocketAddr) -> bool,
    /// The configured addresses. Those configured without a node ID have a placeholder ID.
    configured: Vec<(NodeId, NodeAddress)>,
    /// The addresses learned from replies. They are tried after the configured addresses.
    learned: BTreeMap<NodeId, SocketAddr>,
    /// The node that last replied from each configured or learned address.
    answered: BTreeMap<SocketAddr, NodeId>,
    /// The round-robin index of [`next_fallback`](Servers::next_fallback) into the configured IPs.
    fallback: usize,
    /// The IPv6 scope ID (the interface) for learned link-local addresses. It is taken from the
    /// source address of replies, because the addresses inside a reply carry no scope.
    scope: u32,
    /// Where the latest reply came from.
    source: Option<SocketAddr>,
    hosts: Hosts,
    /// Each node's candidate IP addresses, and which one is in use. `rebuild_routes` derives the
    /// candidates from the configured and learned addresses.
    routes: BTreeMap<NodeId, Route>,
}

impl Servers {
    pub(crate) fn new(
        config: &ClientConfig,
        local: SocketAddr,
        is_remote: fn(SocketAddr) -> bool,
    ) -> Servers {
        let mut servers = Servers {
            local,
            configured: config.configured(),
            learned: BTreeMap::new(),
            answered: BTreeMap::new(),
            fallback: 0,
            scope: 0,
            source: None,
            hosts: Hosts::default(),
            is_remote,
            routes: BTreeMap::new(),
        };
        servers.rebuild_routes();
        servers
    }

    /// Whether two tables of the same client would send requests in the same way. The source of the
    /// latest reply and the turn of the fallback addresses do not count.
    pub(crate) fn agrees_with(&self, other: &Servers) -> bool {
        self.routes == other.routes
            && self.learned == other.learned
            && self.answered == other.answered
    }

    /// Adds what another lane has learned about nodes of which this table knows nothing.
    pub(crate) fn fill_gaps_from(&mut self, other: &Servers) {
        for (&id, &address) in &other.learned {
            if self.learned.len() < MAX_LEARNED {
                self.learned.entry(id).or_insert(address);
            }
        }
        self.rebuild_routes();
    }

    /// Where the latest reply came from.
    pub(crate) fn source(&self) -> Option<SocketAddr> {
        self.source
    }

    /// The nodes with a known IP address.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.routes.keys().copied()
    }

    /// The address to which requests for this node are sent.
    pub(crate) fn address(&self, id: NodeId) -> Option<SocketAddr> {
        self.routes.get(&id)?.current()
    }

    /// Whether this node has an IP address.
    pub(crate) fn knows(&self, id: NodeId) -> bool {
        self.address(id).is_some()
    }

    /// Whether this is an address of any node.
    pub(crate) fn contains(&self, address: SocketAddr) -> bool {
        self.routes.values().any(|route| route.contains(address))
    }

    pub(crate) fn is_configured(&self, address: SocketAddr) -> bool {
        self.configured_ips().any(|ip| ip == address)
    }

    pub(crate) fn configured_ips(&self) -> impl Iterator<Item = SocketAddr> {
        self.configured
            .iter()
            .flat_map(|(_, at)| self.hosts.ips(at))
    }

    /// How many nodes the configuration names. A host name stands for one node per address, but the
    /// IPv4 and the IPv6 addresses are assumed to belong to the same nodes.
    pub(crate) fn configured_count(&self) -> usize {
        let count = |name: &NodeAddress| {
            let (v4, v6): (Vec<_>, Vec<_>) = self.hosts.ips(name).partition(SocketAddr::is_ipv4);
            v4.len().max(v6.len()).max(1)
        };
        let names = BTreeSet::from_iter(self.configured.iter().map(|(_, name)| name));
        names.into_iter().map(count).sum()
    }

    /// Whether every configured host name has been resolved.
    pub(crate) fn has_all_addresses(&self) -> bool {
        self.unresolved() == 0
    }

    /// Whether more than half of the configured servers have an address.
    pub(crate) fn has_most_addresses(&self) -> bool {
        2 * self.unresolved() < self.configured_count()
    }

    fn unresolved(&self) -> usize {
        let names = self.configured.iter().map(|(_, name)| name);
        names
            .filter(|name| self.hosts.ips(name).next().is_none())
            .count()
    }

    /// Whether `address` is neither configured nor recorded as the source of a reply from the
    /// client's cluster. Such an address is known only second-hand, and may be unreachable from the
    /// client, for example behind a firewall.
    pub(crate) fn is_unproven(&self, address: SocketAddr) -> bool {
        !self.is_identified(address) && !self.is_configured(address)
    }

    /// Whether a node of the client's cluster has replied from `address`.
    pub(crate) fn is_identified(&self, address: SocketAddr) -> bool {
        self.answered.contains_key(&address)
    }

    /// The configured addresses from which no node of the client's cluster has replied yet. They
    /// are in the order in which a search tries them: by node ID, and then those without an ID.
    pub(crate) fn unidentified(&self) -> Vec<SocketAddr> {
        let mut configured = Vec::from_iter(&self.configured);
        configured.sort_by_key(|(id, _)| *id);
        let mut seen = BTreeSet::new();
        let ips = configured
            .into_iter()
            .flat_map(|(_, at)| self.hosts.ips(at));
        ips.filter(|at| !self.is_identified(*at) && seen.insert(*at))
            .collect()
    }

    /// Returns the next configured address in round-robin order, to try when a learned one is
    /// silent.
    pub(crate) fn next_fallback(&mut self) -> Option<SocketAddr> {
        let configured = Vec::from_iter(self.configured_ips());
        self.fallback = (self.fallback + 1).checked_rem(configured.len())?;
        Some(configured[self.fallback])
    }

    /// Stores the IP addresses that a lookup has found.
    pub(crate) fn on_resolved(&mut self, name: &NodeAddress, found: &[SocketAddr]) {
        if self.hosts.insert(name, found) {
            self.rebuild_routes();
        }
    }

    /// Records that node `id` replied from the address `from`, and assigns that address to the
    /// node.
    pub(crate) fn on_reply(&mut self, id: NodeId, from: SocketAddr) {
        self.source = Some(from);
        if let SocketAddr::V6(from) = from
            && from.scope_id() != 0
        {
            self.scope = from.scope_id();
        }
        if self.contains(from) {
            if self.answered.insert(from, id) != Some(id) {
                self.rebuild_routes();
            }
        } else if !self.routes.contains_key(&id) {
            self.learn(id, Some(from));
        }
        if let Some(route) = self.routes.get_mut(&id) {
            route.answered(from);
        }
    }

    /// Marks the address `from` as responsive, because a fragment or an ack arrived from it.
    pub(crate) fn on_part(&mut self, from: SocketAddr) {
        if let Some(route) = self.routes.values_mut().find(|route| route.contains(from)) {
            route.answered(from);
        }
    }

    /// Records that a node did not answer in time.
    pub(crate) fn on_timeout(&mut self, id: NodeId) {
        if let Some(route) = self.routes.get_mut(&id) {
            route.tried(MAX_TIMEOUTS);
        }
    }

    /// Handles a closed port. If `address` is a node's current address, switches that node to its
    /// next address and returns its ID.
    pub(crate) fn on_closed(&mut self, address: SocketAddr) -> Option<NodeId> {
        let mut routes = self.routes.iter_mut();
        let (id, route) = routes.find(|(_, route)| route.current() == Some(address))?;
        route.advance();
        Some(*id)
    }

    /// Stores an address that a reply gave for node `id`. This overrides any record that a
    /// different node once replied from that address.
    pub(crate) fn learn(&mut self, id: NodeId, address: Option<SocketAddr>) {
        let Some(address) = address.and_then(|at| self.reachable(at, self.source)) else {
            return;
        };
        if self.learned.len() < MAX_LEARNED || self.learned.contains_key(&id) {
            self.learned.insert(id, address);
            self.answered
                .retain(|at, node| *at != address || *node == id);
            self.rebuild_routes();
        }
    }

    /// Converts an address reported by the node at `source` into one that this client can send to.
    /// Returns `None` if the client cannot use the address.
    pub(crate) fn reachable(
        &self,
        mut address: SocketAddr,
        source: Option<SocketAddr>,
    ) -> Option<SocketAddr> {
        if let SocketAddr::V6(address) = &mut address {
            if self.local.is_ipv4() {
                return None;
            }
            address.set_scope_id(self.scope);
        }
        let address = canonical(address);
        // A loopback address from a remote node refers to that node's machine. Ignore it, because
        // on the client's machine it could reach an unrelated cluster.
        let is_foreign = address.ip().is_loopback() && source.is_some_and(self.is_remote);
        (!is_foreign).then_some(address)
    }

    /// Stores the addresses of the members, and forgets what was learned about other nodes.
    pub(crate) fn set_members(&mut self, members: &BTreeMap<NodeId, MemberInfo>) {
        self.learned.retain(|id, _| members.contains_key(id));
        self.answered.retain(|_, id| members.contains_key(id));
        for (id, member) in members {
            self.learn(*id, member.address);
        }
        self.rebuild_routes();
    }

    fn rebuild_routes(&mut self) {
        let mut guesses = Vec::new();
        for (id, address) in &self.configured {
            guesses.extend(self.hosts.ips(address).map(|ip| (*id, ip)));
        }
        guesses.extend(self.learned.iter().map(|(id, ip)| (*id, *ip)));
        (self.answered).retain(|at, _| guesses.iter().any(|(_, ip)| ip == at));
        let mut all: BTreeMap<NodeId, Vec<SocketAddr>> = BTreeMap::new();
        for (guess, ip) in guesses {
            let id = self.answered.get(&ip).copied().unwrap_or(guess);
            all.entry(id).or_default().push(ip);
        }
        self.routes.retain(|id, _| all.contains_key(id));
        for (id, ips) in all {
            self.routes.entry(id).or_default().set(ips);
        }
    }
}

#[cfg(test)]
mod tests;
