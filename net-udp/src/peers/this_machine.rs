//! Finds out which IP addresses belong to this machine.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Whether a network interface of this machine has the address `ip`. Binding a socket would be no
/// test, because Linux binds any address if `ip_nonlocal_bind` is set.
///
/// # Errors
/// If the system does not list its interfaces.
pub(crate) fn is_on_interface(ip: IpAddr) -> io::Result<bool> {
    let interfaces = if_addrs::get_if_addrs()?;
    Ok(interfaces.iter().any(|it| it.ip() == ip.to_canonical()))
}

/// Whether `ip` is known to be an address of this machine.
pub fn has(ip: IpAddr) -> bool {
    ip.is_loopback() || ip.is_unspecified() || is_on_interface(ip).unwrap_or(false)
}

/// The address at which this machine reaches a socket that is bound to `listen`.
pub fn address_of(mut listen: SocketAddr) -> SocketAddr {
    if listen.ip().is_unspecified() {
        // A container may have IPv6 sockets, but no IPv6 address.
        let six = IpAddr::from(Ipv6Addr::LOCALHOST);
        let has_six = listen.is_ipv6() && is_on_interface(six).unwrap_or(false);
        listen.set_ip(if has_six {
            six
        } else {
            Ipv4Addr::LOCALHOST.into()
        });
    }
    listen
}

/// If `address` is a loopback address, returns the first of `others` that is on another machine and
/// therefore cannot reach it.
pub fn is_hidden_from(
    address: SocketAddr,
    others: impl IntoIterator<Item = SocketAddr>,
) -> Option<SocketAddr> {
    let mut others = others.into_iter().filter(|_| address.ip().is_loopback());
    others.find(|other| !has(other.ip()))
}

/// Returns the source IP address that this machine would use to reach `other`, or `None` if `other`
/// is local or has no route. Connecting a UDP socket sends no packets.
pub(crate) fn address_towards(other: SocketAddr) -> Option<IpAddr> {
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
