//! The IP addresses of a node: those of its host names, and the choice among them. Plain values.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;

use super::address::NodeAddress;

/// The IP addresses at which a node may listen. The one from which its latest message came is in
/// use. While the node is silent, they are tried in turn.
#[derive(Default)]
pub(crate) struct Route {
    all: Vec<SocketAddr>,
    /// Without it, the first address is in use.
    chosen: Option<SocketAddr>,
    /// How often the address was tried since the latest message from the node.
    unanswered: u32,
    /// Whether the node has answered at any time.
    is_proven: bool,
    /// Whether one of the addresses is not that of a host name.
    pub(super) has_fixed_ip: bool,
}

impl Route {
    /// Replaces the addresses. The chosen one stays in use if it is among them.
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

    /// The address in use.
    pub(crate) fn current(&self) -> Option<SocketAddr> {
        self.chosen.or_else(|| self.all.first().copied())
    }

    /// Records a message of the node. If its source is none of the addresses, as behind a NAT, it
    /// confirms the one in use. Returns whether it is one of them.
    pub(crate) fn answered(&mut self, from: SocketAddr) -> bool {
        (self.unanswered, self.is_proven) = (0, true);
        let is_known = self.chosen == Some(from) || self.contains(from);
        self.chosen = if is_known { Some(from) } else { self.current() };
        is_known
    }

    /// Records a try. After too many without an answer, the next address is in use. The first limit
    /// applies until the node has answered once, and the second one from then on.
    pub(crate) fn tried(&mut self, (at_first, later): (u32, u32)) {
        if self.unanswered < if self.is_proven { later } else { at_first } {
            self.unanswered += 1
        } else {
            self.advance()
        }
    }

    /// Takes the next address.
    pub(crate) fn advance(&mut self) {
        let current = self.current();
        let mut from_current = self.all.iter().skip_while(|at| Some(**at) != current);
        (self.chosen, self.unanswered) = (from_current.nth(1).copied(), 0);
    }
}

/// The latest IP addresses of host names.
#[derive(Default)]
pub(crate) struct Hosts(BTreeMap<NodeAddress, Vec<SocketAddr>>);

impl Hosts {
    /// The IP addresses of an address, as far as they are known.
    pub(crate) fn ips(&self, address: &NodeAddress) -> impl Iterator<Item = SocketAddr> {
        let found = self.0.get(address).into_iter().flatten();
        address.ip().into_iter().chain(found.copied())
    }

    /// Stores the result of a lookup, and returns whether it is new. Another order is no change,
    /// because many resolvers rotate it.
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

/// Those addresses of a host to which a socket with the address `local` can send, IPv4 first.
///
/// # Errors
/// If there are none.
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
