//! The configuration of an embedded node.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use biglock::{Config, NodeId};

use crate::{Keys, NodeAddress, UdpConfig};

/// The configuration of an [`EmbeddedNode`](crate::EmbeddedNode). Create it with
/// [`new`](EmbeddedConfig::new) or [`joining`](EmbeddedConfig::joining), and change its fields as
/// needed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EmbeddedConfig {
    /// The node's settings, such as its timeouts.
    pub raft: Config,
    /// The transport's settings, from which the client takes its own. The cluster number is 1, as
    /// for the `biglock` binary. The node listens on its own address among the members, or on all
    /// IPv4 addresses if that is a host name.
    pub udp: UdpConfig,
    /// The data directory, which [`DiskStorage::create`](biglock::DiskStorage::create) has
    /// prepared.
    pub directory: PathBuf,
}

impl EmbeddedConfig {
    /// Default settings for an initial member of a cluster. `members` includes this node.
    ///
    /// At the first start, all initial members need the same list. After a membership change, list
    /// either the initial or the current members; see [`Config::members`].
    pub fn new(
        id: u64,
        members: impl IntoIterator<Item = (NodeId, impl Into<NodeAddress>)>,
        directory: impl Into<PathBuf>,
        keys: Keys,
    ) -> EmbeddedConfig {
        let mut config = EmbeddedConfig::joining(id, members, directory, keys);
        config.raft = Config::new(id, config.udp.hosts.keys().map(|member| member.0));
        config
    }

    /// Default settings for a node that waits until [`add_member`](crate::Client::add_member) adds
    /// it to a running cluster, and for its later restarts. `members` has the current members and
    /// this node, which needs an ID that the cluster has never used.
    pub fn joining(
        id: u64,
        members: impl IntoIterator<Item = (NodeId, impl Into<NodeAddress>)>,
        directory: impl Into<PathBuf>,
        keys: Keys,
    ) -> EmbeddedConfig {
        let hosts = BTreeMap::from_iter(members.into_iter().map(|(id, at)| (id, at.into())));
        let own: Option<&NodeAddress> = hosts.get(&NodeId(id));
        let any = (Ipv4Addr::UNSPECIFIED, own.map_or(0, NodeAddress::port)).into();
        let mut udp = UdpConfig::new(NodeId(id), 1, own.and_then(NodeAddress::ip).unwrap_or(any));
        (udp.hosts, udp.keys) = (hosts, Some(keys));
        EmbeddedConfig {
            raft: Config::joining(id),
            udp,
            directory: directory.into(),
        }
    }
}
