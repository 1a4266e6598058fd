//! Caches the IP addresses of host names, and chooses among a node's IP addresses. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;

use super::address::NodeAddress;

/// The candidate IP addresses of one node. We send to the address that the node last answered from,
/// and try each candidate in turn while the node is silent.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Route {
    all: Vec<SocketAddr>,
    /// The address in use. `None` means the first candidate.
    chosen: Option<SocketAddr>,
    /// The number of attempts to reach the current address since the node last answered.
    unanswered: u32,
    /// Whether the node has answered at any time.
    is_proven: bool,
    /// Whether any candidate was given as a literal IP address, rather than resolved from a name.
    pub(super) has_fixed_ip: bool,
}

impl Route {
    /// Replaces the candidates. The chosen address stays in use if it is still a candidate.
    pub(crate) fn set(&mut self, addresses: impl IntoIterator<Item = SocketAddr>) {
        self.all.clear();
        for address in addresses {
            if !self.contains(address) {
                self.all.push(address);
            }
        }
        self.chosen = self.chosen.filter(|chosen| self.all.contains(chosen));
    }

    pub(crate) fn contains(&self, address: SocketAddr) -> bool {
        self.all.contains(&address)
    }

    pub(super) fn candidates(&self) -> &[SocketAddr] {
        &self.all
    }

    /// The address in use.
    pub(crate) fn current(&self) -> Option<SocketAddr> {
        self.chosen.or_else(|| self.all.first().copied())
    }

    /// Records a message from the node. If `from` is a candidate address, switches to it and
    /// returns true. Otherwise, for example behind a NAT, assumes that the current address works.
    pub(crate) fn answered(&mut self, from: SocketAddr) -> bool {
        (self.unanswered, self.is_proven) = (0, true);
        let is_known = self.chosen == Some(from) || self.contains(from);
        self.chosen = if is_known { Some(from) } else { self.current() };
        is_known
    }

    /// Counts an attempt to reach the node, and switches to its next address after too many
    /// unanswered attempts. The limit is `at_first` if the node has never answered, and `later`
    /// otherwise. A transport counts each send, whereas a client counts only timeouts.
    pub(crate) fn tried(&mut self, (at_first, later): (u32, u32)) {
        if self.unanswered < if self.is_proven { later } else { at_first } {
            self.unanswered += 1
        } else {
            self.advance()
        }
    }

    /// Switches to the next candidate, wrapping around after the last.
    pub(crate) fn advance(&mut self) {
        let current = self.current();
        let mut from_current = self.all.iter().skip_while(|at| Some(**at) != current);
        (self.chosen, self.unanswered) = (from_current.nth(1).copied(), 0);
    }
}

/// The latest IP addresses of host names.
#[derive(Clone, Default)]
pub(crate) struct Hosts(BTreeMap<NodeAddress, Vec<SocketAddr>>);

impl Hosts {
    /// The cached IP addresses of a host name, or `address` itself if it is a literal IP address.
    pub(crate) fn ips(&self, address: &NodeAddress) -> impl Iterator<Item = SocketAddr> {
        let found = self.0.get(address).into_iter().flatten();
        address.ip().into_iter().chain(found.copied())
    }

    /// Stores the result of a lookup, and returns whether the set of addresses has changed. Their
    /// order is ignored, because many resolvers rotate it.
    pub(crate) fn insert(&mut self, name: &NodeAddress, found: &[SocketAddr]) -> bool {
        let is_new = BTreeSet::from_iter(self.ips(name)) != found.iter().copied().collect();
        if is_new {
            self.0.insert(name.clone(), found.to_vec());
        }
        is_new
    }

    pub(crate) fn retain(&mut self, names: &BTreeSet<NodeAddress>) {
        self.0.retain(|name, _| names.contains(name));
    }
}

/// Keeps the addresses in `found` that a socket bound to `local` can send to, with IPv4 first.
///
/// # Errors
/// If no address has a suitable IP version.
pub(crate) fn usable(mut found: Vec<SocketAddr>, local: SocketAddr) -> io::Result<Vec<SocketAddr>> {
    // A socket that listens on all IPv6 addresses also sends over IPv4.
    let both = local.is_ipv6() && local.ip().is_unspecified();
    found.retain(|at| both || at.is_ipv4() == local.is_ipv4());
    found.sort_by_key(SocketAddr::is_ipv6);
    if found.is_empty() {
        let version = if local.is_ipv4() { "IPv4" } else { "IPv6" };
        return Err(io::Error::other(format!("it has no {version} address")));
    }
    Ok(found)
}
