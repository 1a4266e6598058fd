//! The address of a node: an IP address or a host name, with a port.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, ToSocketAddrs};
use std::str::FromStr;

use thiserror::Error;

/// The maximum length of a host name in bytes (RFC 1035, section 2.3.4).
const MAX_HOST: usize = 253;
/// The maximum length of a part of a host name between two dots, in bytes.
const MAX_LABEL: usize = 63;

/// The address of a node: an IP address or a host name, with a port. Written as `10.0.0.1:7001`,
/// `[::1]:7001`, `[fe80::1%eth0]:7001` or `node-1.example:7001`.
///
/// Parsing normalizes whitespace around the parts, brackets around any host, upper case and
/// IPv4-mapped addresses. An IPv6 address with an interface name counts as a host name, because the
/// system has to resolve it.
///
/// ```
/// use biglock_udp::NodeAddress;
///
/// let address: NodeAddress = "localhost:7001".parse()?;
/// assert_eq!(address.ip(), None);
/// assert!("localhost".parse::<NodeAddress>().is_err());
/// # Ok::<(), biglock_udp::InvalidAddress>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeAddress(Kind);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Kind {
    Ip(SocketAddr),
    Name { host: String, port: u16 },
}

/// Why a string is not a valid node address, and how to correct it.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct InvalidAddress(String);

impl NodeAddress {
    /// The IP address and port, unless this is a host name.
    pub fn ip(&self) -> Option<SocketAddr> {
        match self.0 {
            Kind::Ip(address) => Some(address),
            Kind::Name { .. } => None,
        }
    }

    /// The port.
    pub fn port(&self) -> u16 {
        match &self.0 {
            Kind::Ip(address) => address.port(),
            Kind::Name { port, .. } => *port,
        }
    }

    /// Returns the current IP addresses, at least one. A host name goes to the system's resolver,
    /// which may block for several seconds.
    ///
    /// # Errors
    /// If the host name is unknown, or the resolver does not answer.
    pub fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        let found: Vec<SocketAddr> = match &self.0 {
            Kind::Ip(address) => vec![*address],
            Kind::Name { host, port } => {
                // Keep a final dot. Without it, the search list could lead to another cluster.
                let found = (host.as_str(), *port).to_socket_addrs()?;
                found.map(canonical).collect()
            }
        };
        if found.is_empty() {
            Err(io::Error::new(io::ErrorKind::NotFound, "it has no address"))
        } else {
            Ok(found)
        }
    }

    /// Parses an address to which other nodes can send.
    pub(crate) fn parse_reachable(text: &str) -> Result<NodeAddress, InvalidAddress> {
        let address: NodeAddress = text.parse()?;
        address.check_reachable().map(|()| address)
    }

    /// Checks that other nodes can send to this address: it names one machine and a port.
    ///
    /// # Errors
    /// If the port is 0, or the IP address does not identify a single machine.
    pub fn check_reachable(&self) -> Result<(), InvalidAddress> {
        let one_machine = self.ip().is_none_or(|address| {
            let ip = address.ip();
            !ip.is_unspecified() && !ip.is_multicast() && ip != Ipv4Addr::BROADCAST
        });
        if one_machine && self.port() != 0 {
            Ok(())
        } else {
            Err(InvalidAddress(format!(
                "other nodes cannot send to {self}: write the node's own IP address and port"
            )))
        }
    }
}

/// Normalizes an address so that it can be compared with a datagram's source address. An
/// IPv4-mapped address becomes plain IPv4, and only link-local addresses keep their scope ID.
pub(crate) fn canonical(address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V6(v6) if v6.ip().is_unicast_link_local() => {
            SocketAddrV6::new(*v6.ip(), v6.port(), 0, v6.scope_id()).into()
        }
        _ => (address.ip().to_canonical(), address.port()).into(),
    }
}

impl From<SocketAddr> for NodeAddress {
    fn from(address: SocketAddr) -> NodeAddress {
        NodeAddress(Kind::Ip(canonical(address)))
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Kind::Ip(address) => address.fmt(f),
            Kind::Name { host, port } if host.contains(':') => write!(f, "[{host}]:{port}"),
            Kind::Name { host, port } => write!(f, "{host}:{port}"),
        }
    }
}

impl FromStr for NodeAddress {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<NodeAddress, InvalidAddress> {
        let text = text.trim();
        let wrong = |why: &str| {
            InvalidAddress(format!(
                "\"{text}\" {why}: an IP address or a host name with a port is expected, \
                 for example 127.0.0.1:7001 or node-1.example:7001"
            ))
        };
        if text.is_empty() {
            return Err(wrong("is empty"));
        }
        if text.parse::<IpAddr>().is_ok() {
            return Err(wrong("has no port, or an IPv6 address without brackets"));
        }
        let parts = text.rsplit_once(':').filter(|_| !text.ends_with(']'));
        let (host, port) = parts.ok_or_else(|| wrong("has no port"))?;
        let (host, port) = (host.trim_end(), port.trim_start());
        let digits = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
        let port = port.parse().ok().filter(|_| digits);
        let port = port.ok_or_else(|| wrong("has no port from 1 to 65535"))?;
        let opened = host.strip_prefix('[');
        let bracketed = opened.and_then(|rest| rest.strip_suffix(']'));
        let host = bracketed.map_or(host, str::trim);
        if let Some(ip) = bracketed.and_then(|_| with_ipv6(host, port)) {
            return Ok(ip);
        }
        if let Ok(ip @ IpAddr::V4(_)) = host.parse() {
            return Ok(SocketAddr::new(ip, port).into());
        }
        if !is_host_name(host) {
            return Err(wrong("names no possible host"));
        }
        let host = host.to_ascii_lowercase();
        Ok(NodeAddress(Kind::Name { host, port }))
    }
}

/// Parses an IPv6 address, which may have the number or the name of an interface after `%`.
fn with_ipv6(host: &str, port: u16) -> Option<NodeAddress> {
    let (ip, interface) = host.split_once('%').unwrap_or((host, "0"));
    let ip: Ipv6Addr = ip.parse().ok()?;
    if let Ok(scope) = interface.parse() {
        return Some(SocketAddr::V6(SocketAddrV6::new(ip, port, 0, scope)).into());
    }
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let host = format!("{ip}%{interface}");
    let is_name = !interface.is_empty() && interface.bytes().all(allowed);
    is_name.then_some(NodeAddress(Kind::Name { host, port }))
}

/// Whether `host` is a valid host name. A numeric last label is rejected, because it indicates a
/// mistyped IP address such as `10.0.0.300`.
fn is_host_name(host: &str) -> bool {
    let name = host.strip_suffix('.').unwrap_or(host);
    // Accept underscores although the standard forbids them, because some tools generate such
    // names.
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    let is_label = |label: &str| {
        (1..=MAX_LABEL).contains(&label.len())
            && label.bytes().all(allowed)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let last = name.rsplit('.').next().unwrap_or_default();
    name.len() <= MAX_HOST
        && name.split('.').all(is_label)
        && !last.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<NodeAddress, String> {
        text.parse().map_err(|why: InvalidAddress| why.to_string())
    }

    #[test]
    fn ip_addresses_and_host_names_are_shown_as_they_are_written() {
        for text in [
            "127.0.0.1:7001",
            "[::1]:7001",
            "localhost:1",
            "a.b-c.d_1.example.:65535",
        ] {
            let address = parse(text).unwrap();
            assert_eq!(address.to_string(), text);
            assert_eq!(address.ip(), text.parse().ok());
            assert_eq!(address.check_reachable(), Ok(()));
        }
    }

    #[test]
    fn the_usual_spellings_name_the_same_address() {
        for (text, usual) in [
            ("Node-1.Example:7", "node-1.example:7"),
            (" node-1 : 7\n", "node-1:7"),
            ("[node-1]:7", "node-1:7"),
            ("\t10.0.0.1:7 ", "10.0.0.1:7"),
            ("[10.0.0.1]:7", "10.0.0.1:7"),
            ("[::ffff:10.0.0.1]:7", "10.0.0.1:7"),
            ("[::FFFF:A00:1]:7", "10.0.0.1:7"),
            ("[FD00:0::1]:7", "[fd00::1]:7"),
            ("[fd00::1%2]:7", "[fd00::1]:7"),
            ("[FE80::1%2]:7", "[fe80::1%2]:7"),
            ("[FE80::1%enP1s0.5]:7", "[fe80::1%enP1s0.5]:7"),
        ] {
            assert_eq!(parse(text).unwrap().to_string(), usual);
            assert_eq!(parse(text), parse(usual));
        }
    }

    #[test]
    fn an_address_that_cannot_be_valid_is_refused_with_its_reason() {
        let long = format!("{}:1", "a".repeat(64));
        for (text, why) in [
            ("", "is empty"),
            ("node", "has no port"),
            ("10.0.0.1", "has no port"),
            ("::1", "without brackets"),
            ("[::1]", "has no port"),
            ("[fe80::1%]:7", "names no possible host"),
            ("node:", "has no port from 1 to 65535"),
            ("node:+1", "has no port from 1 to 65535"),
            ("node:65536", "has no port from 1 to 65535"),
            (":7001", "names no possible host"),
            ("10.0.0.300:7001", "names no possible host"),
            ("10.0.0:7001", "names no possible host"),
            ("::1:70010", "has no port from 1 to 65535"),
            ("a..b:1", "names no possible host"),
            ("-a:1", "names no possible host"),
            ("a b:1", "names no possible host"),
            ("http://a:1", "names no possible host"),
            ("1=a:1", "names no possible host"),
            (&long, "names no possible host"),
        ] {
            let error = parse(text).unwrap_err();
            let start = format!("\"{text}\" ");
            assert!(
                error.starts_with(&start) && error.contains(why),
                "{text:?}: {error}"
            );
        }
    }

    #[test]
    fn other_nodes_can_send_only_to_one_machine_and_a_port() {
        for text in [
            "0.0.0.0:1",
            "[::]:1",
            "224.0.0.1:1",
            "255.255.255.255:1",
            "[ff02::1]:1",
            "10.0.0.1:0",
            "node:0",
        ] {
            let error = parse(text).unwrap().check_reachable().unwrap_err();
            assert!(error.to_string().contains(text), "{error}");
        }
    }

    #[test]
    fn the_system_resolves_a_host_name() {
        let found = parse("localhost:7").unwrap().resolve().unwrap();
        let is_loopback = |at: &SocketAddr| at.ip().is_loopback() && at.port() == 7;
        assert!(found.iter().all(is_loopback), "{found:?}");
    }
}
