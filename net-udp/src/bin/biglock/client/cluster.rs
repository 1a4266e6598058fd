//! The nodes in `--servers`, and their current IP addresses.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::{Context, anyhow, ensure};
use biglock::NodeId;
use biglock_udp::NodeAddress;

use super::Cluster;
use crate::value_parsers::{self, Peer, Peers};

impl Cluster {
    /// The nodes, as they are listed.
    pub fn servers(&self) -> Vec<Peer> {
        let lists = self.servers.iter().flat_map(|Peers(list)| list);
        lists.cloned().collect()
    }

    /// The current IP addresses of the nodes: all IPv4, or all IPv6. A host name that cannot be
    /// resolved is left out, because its host may be gone for good.
    pub fn addresses(&self) -> anyhow::Result<BTreeMap<NodeId, SocketAddr>> {
        let listed = self.servers();
        ensure!(
            !listed.is_empty(),
            "--servers is missing: name at least one running node, \
             e.g. --servers 1=127.0.0.1:7001,2=127.0.0.1:7002"
        );
        let listed =
            value_parsers::by_number(&listed, None).map_err(|why| anyhow!("--servers: {why}"))?;
        // The client reports it if there are IP addresses of both kinds.
        let version = listed.values().find_map(NodeAddress::ip);
        let mut version = version.map(|ip| ip.is_ipv4());
        let (mut found, mut failed) = (BTreeMap::new(), Ok(()));
        for (id, address) in &listed {
            match resolve(address, version) {
                Ok(ip) => {
                    version.get_or_insert(ip.is_ipv4());
                    found.insert(*id, ip);
                }
                Err(why) => failed = Err(why),
            }
        }
        if found.is_empty() {
            failed.context("--servers")?;
        }
        Ok(found)
    }
}

/// The current IP address of a node. A host may have several: the first that is IPv4 if `ipv4` is
/// true, or IPv6 if it is false. Without it, IPv4 is preferred.
pub fn resolve(address: &NodeAddress, ipv4: Option<bool>) -> anyhow::Result<SocketAddr> {
    if let Some(ip) = address.ip() {
        return Ok(ip);
    }
    let found = address.resolve();
    let found = found.with_context(|| format!("cannot resolve {address}: check the name"))?;
    let preferred = found.iter().find(|ip| ip.is_ipv4() == ipv4.unwrap_or(true));
    let any = found.first().filter(|_| ipv4.is_none());
    let version = if ipv4 == Some(false) { "IPv6" } else { "IPv4" };
    preferred
        .or(any)
        .copied()
        .with_context(|| format!("{address} has no {version} address, which the other nodes have"))
}
