//! The latest IP addresses of host names. A plain value.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;

use super::address::NodeAddress;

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
