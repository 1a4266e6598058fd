//! The flags that the subcommands share, and the current IP addresses of the nodes in `--servers`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use biglock::NodeId;
use biglock_udp::{ClientConfig, Keys, KvClient, NodeAddress};

use crate::exit_codes::ExitCodes;
use crate::value_parsers::{self, Peer, Peers};

/// Which cluster to contact, with which limits, and how to report the result.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Cluster")]
pub struct Cluster {
    /// Addresses of cluster nodes; at least one of them must be running,
    /// e.g. `1=127.0.0.1:7001,2=node-2.example:7002`
    #[arg(long, value_name = "ID=ADDR", global = true)]
    servers: Vec<Peers>,
    /// The cluster number; must match `biglock node --cluster`
    #[arg(long, value_name = "N", default_value_t = 1, global = true)]
    pub cluster: u64,
    /// Give up after this time, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 10_000, value_parser = value_parsers::millis, global = true)]
    pub timeout_ms: u64,
    /// The longest datagram to send, in bytes; longer commands are sent in fragments
    #[arg(long, value_name = "BYTES", default_value_t = 1200, global = true)]
    max_datagram: usize,
    /// The file with the keys of the cluster, as for `biglock node --key-file`
    #[arg(long, value_name = "FILE", global = true)]
    key_file: Option<PathBuf>,
    /// The result of reading that file.
    #[arg(skip)]
    keys: OnceLock<Result<Keys, String>>,
    /// Print the result as JSON, one object per line
    #[arg(long, global = true, help_heading = "Output")]
    pub json: bool,
    #[command(flatten, next_help_heading = "Output")]
    pub exit_codes: ExitCodes,
}

impl Cluster {
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }

    /// The keys. Only the first call reads the file, because it may be a pipe.
    pub fn keys(&self) -> anyhow::Result<Option<Keys>> {
        let Some(file) = &self.key_file else {
            return Ok(None);
        };
        let read = || Keys::read(file).map_err(|why| why.to_string());
        let keys = self.keys.get_or_init(read).clone();
        keys.map(Some).map_err(anyhow::Error::msg)
    }

    pub fn connect(&self) -> anyhow::Result<KvClient> {
        let mut config = ClientConfig::new(self.cluster, self.addresses()?);
        config.timeout = self.timeout();
        config.patience = config.patience.max(config.timeout * 2);
        config.max_datagram = self.max_datagram;
        config.keys = self.keys()?;
        // The highest limit, whatever the length of datagrams is.
        config.max_command_bytes = Some(16 << 20);
        Ok(KvClient::connect(config)?)
    }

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
