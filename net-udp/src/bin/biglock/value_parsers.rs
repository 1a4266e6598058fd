//! Parsers for command-line values: node IDs, addresses, `ID=ADDR` pairs, timeouts and paths.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::str::FromStr;

use biglock::NodeId;
use biglock_udp::NodeAddress;

/// A node and its address, e.g. `2=127.0.0.1:7002`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub id: NodeId,
    /// The address that the node listens on.
    pub addr: NodeAddress,
}

/// The comma-separated nodes of one `--peers` flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peers(pub Vec<Peer>);

/// An entry of `--servers`: an address with an optional node ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// The ID of the node that is expected at `addr`, if the user gave one.
    pub id: Option<NodeId>,
    pub addr: NodeAddress,
}

/// The comma-separated entries of one `--servers` flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Servers(pub Vec<Server>);

impl FromStr for Peer {
    type Err = String;

    fn from_str(text: &str) -> Result<Peer, String> {
        let Some((id, addr)) = text.split_once('=') else {
            return Err(format!(
                "\"{text}\" is not of the form ID=ADDR: write for example 2=127.0.0.1:7002"
            ));
        };
        let (id, addr) = (NodeId(node_id(id.trim())?), address(addr.trim())?);
        Ok(Peer { id, addr })
    }
}

impl FromStr for Server {
    type Err = String;

    fn from_str(text: &str) -> Result<Server, String> {
        if text.contains('=') {
            return text.parse::<Peer>().map(Server::from);
        }
        let addr = address(text).map_err(|why| {
            format!("\"{text}\" is not of the form ID=ADDR, such as 2=127.0.0.1:7002, and {why}")
        })?;
        Ok(Server { id: None, addr })
    }
}

impl From<Peer> for Server {
    fn from(Peer { id, addr }: Peer) -> Server {
        Server { id: Some(id), addr }
    }
}

impl FromStr for Peers {
    type Err = String;

    fn from_str(text: &str) -> Result<Peers, String> {
        list(text).map(Peers)
    }
}

impl FromStr for Servers {
    type Err = String;

    fn from_str(text: &str) -> Result<Servers, String> {
        list(text).map(Servers)
    }
}

/// Parses a comma-separated list. An error says which entry is invalid.
fn list<T: FromStr<Err = String>>(text: &str) -> Result<Vec<T>, String> {
    let entries: Vec<&str> = text.split(',').collect();
    let parse = |(number, entry): (usize, &&str)| {
        let parsed = match entry.trim() {
            "" if entries.len() > 1 => Err("it is empty: remove a comma".into()),
            entry => entry.parse::<T>(),
        };
        parsed.map_err(|why| match entries.len() {
            1 => why,
            all => format!("entry {number} of {all}: {why}"),
        })
    };
    (1..).zip(&entries).map(parse).collect()
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id {
            Some(id) => write!(f, "{}={}", id.0, self.addr),
            None => self.addr.fmt(f),
        }
    }
}

/// Parses `ID=ADDR`, and rejects an address that other nodes cannot send to, such as `0.0.0.0`.
pub fn reachable(text: &str) -> Result<Peer, String> {
    let peer: Peer = text.parse()?;
    let checked = peer.addr.check_reachable();
    checked.map(|()| peer).map_err(|why| why.to_string())
}

/// Parses a node ID, which must be at least 1.
pub fn node_id(text: &str) -> Result<u64, String> {
    match text.parse() {
        Ok(0) => Err("node IDs start at 1: write for example 2".into()),
        Ok(id) => Ok(id),
        Err(_) => Err("a node ID is expected: write for example 2".into()),
    }
}

/// Parses the address of a node: an IP address or a host name, with a port.
pub fn address(text: &str) -> Result<NodeAddress, String> {
    text.parse()
        .map_err(|why: biglock_udp::InvalidAddress| why.to_string())
}

/// The error for an address to listen on whose network interface does not exist.
pub const NO_INTERFACE: &str = "its network interface does not exist: correct the name after `%`";

/// Parses an address to listen on.
pub fn ip_address(text: &str) -> Result<SocketAddr, String> {
    let ip = match address(text) {
        // For a scoped IPv6 address such as `fe80::1%eth0`, the resolver converts the interface
        // name to its index. That is a local lookup, without DNS.
        Ok(address) if address.ip().is_none() && text.contains('%') => address
            .resolve()
            .map_err(|_| NO_INTERFACE)?
            .first()
            .copied(),
        parsed => parsed.ok().and_then(|address| address.ip()),
    };
    ip.ok_or("an IP address with a port is expected: write for example 127.0.0.1:7001".into())
}

/// Parses a timeout.
pub fn millis(text: &str) -> Result<u64, String> {
    match text.parse() {
        Ok(0) => Err("the timeout must be greater than 0, for example 1000".into()),
        Ok(millis) => Ok(millis),
        Err(_) => Err("a number of milliseconds is expected: write for example 1000".into()),
    }
}

/// Validates `peers` with [`check_list`], and returns their addresses by node ID.
pub fn by_id(peers: &[Peer], me: Option<NodeId>) -> Result<BTreeMap<NodeId, NodeAddress>, String> {
    check_list(&Vec::from_iter(peers.iter().cloned().map(Server::from)), me)?;
    let by_id = peers.iter().map(|peer| (peer.id, peer.addr.clone()));
    Ok(by_id.collect())
}

/// Checks that no node ID is listed twice and that no two IDs share an address. Every address must
/// also be a valid destination, except that of the local node `me`.
pub fn check_list(entries: &[Server], me: Option<NodeId>) -> Result<(), String> {
    for (index, entry) in entries.iter().enumerate() {
        let (number, addr) = (index + 1, &entry.addr);
        if me.is_none() || entry.id != me {
            let checked = addr.check_reachable();
            checked.map_err(|why| format!("entry {number}, {entry}: {why}"))?;
        }
        let Some(id) = entry.id else { continue };
        for (first, other) in (1..).zip(&entries[..index]) {
            match other.id {
                Some(same) if same == id => {
                    return Err(format!(
                        "{id} is listed twice, as entry {first}, {other}, and as entry {number}, \
                         {entry}: remove or correct one of them"
                    ));
                }
                Some(another) if other.addr == *addr => {
                    return Err(format!(
                        "{another} and {id} have the same address, {addr}: correct entry {first} \
                         or entry {number}"
                    ));
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// Checks that a path to be created does not start with an unexpanded `~` or `$VARIABLE`.
///
/// # Errors
/// If the first component starts with `~` or `$` and does not exist. Only a shell expands these, so
/// the node would create a directory with that literal name.
pub fn check_path(key: &str, path: &Path) -> anyhow::Result<()> {
    let first = path.components().next();
    let first = first.map(|part| part.as_os_str().to_string_lossy().into_owned());
    let first = first.filter(|part| part.starts_with(['~', '$']));
    if let Some(first) = first.filter(|part| !Path::new(part).exists()) {
        let path = path.display();
        return Err(anyhow::anyhow!(
            "`{key}` is {path}, but only a shell expands {first}: write the whole path"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_for_a_shell_is_refused() {
        for path in ["~/node-1", "~", "$HOME/node-1", "${DATA}"] {
            let error = check_path("data", Path::new(path)).unwrap_err().to_string();
            assert!(error.contains("write the whole path"), "{error}");
        }
        for path in ["node-1", "./~", "/data/$1", "a~"] {
            check_path("data", Path::new(path)).unwrap();
        }
    }
}
