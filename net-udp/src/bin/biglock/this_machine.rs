//! Finds out which IP addresses belong to this machine.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Whether this machine has the address. Nothing is sent.
pub fn has(ip: IpAddr) -> bool {
    ip.is_loopback() || UdpSocket::bind((ip, 0)).is_ok()
}

/// Whether other machines need `address`, and cannot reach it: it is a loopback address, and at
/// least one of the `others` is on another machine. Returns that one.
pub fn is_hidden_from(
    address: SocketAddr,
    others: impl IntoIterator<Item = SocketAddr>,
) -> Option<SocketAddr> {
    let mut others = others.into_iter().filter(|_| address.ip().is_loopback());
    others.find(|other| !has(other.ip()))
}

/// The address of this machine in the network of `other`, unless that is on this machine. Nothing
/// is sent.
pub fn address_towards(other: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match other {
        _ if has(other.ip()) => return None,
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(other).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_machines_cannot_reach_a_loopback_address() {
        let at = |text: &str| text.parse::<SocketAddr>().unwrap();
        let here = at("127.0.0.1:2");
        // Reserved for documentation, so no machine has it.
        let elsewhere = at("192.0.2.1:1");
        assert_eq!(is_hidden_from(here, [at("127.0.0.1:1")]), None);
        assert_eq!(is_hidden_from(here, [here, elsewhere]), Some(elsewhere));
        assert_eq!(is_hidden_from(elsewhere, [at("192.0.2.2:1")]), None);
    }
}
