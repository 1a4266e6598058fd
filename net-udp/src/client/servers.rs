//! Where a client finds the nodes: at the configured addresses, and at those that nodes name.
//!
//! The number with which an address is listed is only a guess. An address belongs to the node that
//! has answered there last, so it may be that of a service, or a name for all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use biglock::{NodeId, Time};

use super::config::ClientConfig;
use crate::codec::MemberInfo;
use crate::peers::{Hosts, NodeAddress, Route, canonical};

/// The maximum number of nodes whose addresses are learned.
const MAX_LEARNED: usize = 64;

/// The timeouts that an address may cause before the next one is tried. If the node has answered
/// before, a single datagram was probably lost.
const MAX_TIMEOUTS: (u32, u32) = (0, 1);

/// The addresses of the nodes.
pub(super) struct Servers {
    /// The address of the client's socket.
    local: SocketAddr,
    /// Whether an IP address belongs to another machine. Only the system knows that.
    is_remote: fn(SocketAddr) -> bool,
    /// The configured addresses. Those without a number have one of the highest.
    listed: Vec<(NodeId, NodeAddress)>,
    /// The addresses that nodes have named. They are tried after the configured ones.
    learned: BTreeMap<NodeId, SocketAddr>,
    /// The node that has answered last at each listed or learned address.
    answered: BTreeMap<SocketAddr, NodeId>,
    /// The place of the latest [fallback](Servers::next_fallback) among the listed IP addresses.
    fallback: usize,
    /// The interface of link-local addresses, which a reply cannot name.
    scope: u32,
    /// Where the latest reply came from.
    source: Option<SocketAddr>,
    hosts: Hosts,
    /// When each host name was last resolved.
    resolved: BTreeMap<NodeAddress, Time>,
    /// Each node with an IP address. It follows from the fields above.
    routes: BTreeMap<NodeId, Route>,
}

impl Servers {
    pub(super) fn new(
        config: &ClientConfig,
        local: SocketAddr,
        is_remote: fn(SocketAddr) -> bool,
    ) -> Servers {
        let mut servers = Servers {
            local,
            listed: config.listed(),
            learned: BTreeMap::new(),
            answered: BTreeMap::new(),
            fallback: 0,
            scope: 0,
            source: None,
            hosts: Hosts::default(),
            resolved: BTreeMap::new(),
            is_remote,
            routes: BTreeMap::new(),
        };
        servers.rebuild_routes();
        servers
    }

    /// The nodes with a known IP address.
    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.routes.keys().copied()
    }

    /// The address to which requests for this node are sent.
    pub(super) fn address(&self, id: NodeId) -> Option<SocketAddr> {
        self.routes.get(&id)?.current()
    }

    /// Whether this node has an IP address.
    pub(super) fn knows(&self, id: NodeId) -> bool {
        self.address(id).is_some()
    }

    /// Whether this is an address of any node.
    pub(super) fn contains(&self, address: SocketAddr) -> bool {
        self.routes.values().any(|route| route.contains(address))
    }

    /// The listed and the learned addresses, also those that are not in use.
    pub(super) fn all_addresses(&self) -> BTreeSet<SocketAddr> {
        let learned = self.learned.values().copied();
        self.listed_ips().chain(learned).collect()
    }

    pub(super) fn is_listed(&self, address: SocketAddr) -> bool {
        self.listed_ips().any(|ip| ip == address)
    }

    /// Whether this address is listed. A host name counts only if it was resolved after `since`,
    /// because its former address may have a new owner.
    pub(super) fn is_still_listed(&self, address: SocketAddr, since: Time) -> bool {
        self.listed.iter().any(|(_, listed)| {
            let is_recent = self.resolved.get(listed).is_none_or(|at| *at > since);
            is_recent && self.hosts.ips(listed).any(|ip| ip == address)
        })
    }

    fn listed_ips(&self) -> impl Iterator<Item = SocketAddr> {
        self.listed.iter().flat_map(|(_, at)| self.hosts.ips(at))
    }

    /// Whether this address was only learned, and has never answered. A firewall may hide it.
    pub(super) fn is_unproven(&self, address: SocketAddr) -> bool {
        !self.answered.contains_key(&address) && !self.is_listed(address)
    }

    /// The next listed address in turn.
    pub(super) fn next_fallback(&mut self) -> Option<SocketAddr> {
        let listed = Vec::from_iter(self.listed_ips());
        self.fallback = (self.fallback + 1).checked_rem(listed.len())?;
        Some(listed[self.fallback])
    }

    /// Stores the IP addresses that a lookup has found.
    pub(super) fn on_resolved(&mut self, now: Time, name: NodeAddress, found: &[SocketAddr]) {
        if self.hosts.insert(&name, found) {
            self.rebuild_routes();
        }
        self.resolved.insert(name, now);
    }

    /// Records a reply of this node from this address.
    pub(super) fn on_reply(&mut self, id: NodeId, from: SocketAddr) {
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

    /// Records a part of a long message from this address.
    pub(super) fn on_part(&mut self, from: SocketAddr) {
        if let Some(route) = self.routes.values_mut().find(|route| route.contains(from)) {
            route.answered(from);
        }
    }

    /// Records that a node did not answer in time.
    pub(super) fn on_timeout(&mut self, id: NodeId) {
        if let Some(route) = self.routes.get_mut(&id) {
            route.tried(MAX_TIMEOUTS);
        }
    }

    /// Records that no process listens at this address. Returns the node for which it was in use.
    pub(super) fn on_closed(&mut self, address: SocketAddr) -> Option<NodeId> {
        let mut routes = self.routes.iter_mut();
        let (id, route) = routes.find(|(_, route)| route.current() == Some(address))?;
        route.advance();
        Some(*id)
    }

    /// Stores the address that a node has named for `id`. An earlier answer of another node at
    /// the address no longer counts.
    pub(super) fn learn(&mut self, id: NodeId, address: Option<SocketAddr>) {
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

    /// The form in which the client can use an address that the node at `source` has named.
    pub(super) fn reachable(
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
        // A remote node means its own loopback. On the client's, another cluster may listen.
        let is_foreign = address.ip().is_loopback() && source.is_some_and(self.is_remote);
        (!is_foreign).then_some(address)
    }

    /// Stores the addresses of the members, and forgets what was learned about other nodes.
    pub(super) fn set_members(&mut self, members: &BTreeMap<NodeId, MemberInfo>) {
        self.learned.retain(|id, _| members.contains_key(id));
        self.answered.retain(|_, id| members.contains_key(id));
        for (id, member) in members {
            self.learn(*id, member.address);
        }
        self.rebuild_routes();
    }

    fn rebuild_routes(&mut self) {
        let mut guesses = Vec::new();
        for (id, address) in &self.listed {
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
