//! [`EmbeddedNode`], which wires up a node's storage, transport and reader, and a client.

mod config;
mod observe;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use biglock::lock::opaque_debug;
use biglock::node::{NodeFuture, Unpolled};
use biglock::typed::{Queryable, Typed, TypedNode};
use biglock::{
    Config, DiskStorage, MemoryStorage, Node, NodeId, StartError, Stopped, Storage, TransportError,
};
use thiserror::Error;

use crate::client::api::background::on_thread;
use crate::peers::this_machine;
use crate::transport::no_random;
use crate::{
    ClientConfig, ClientError, Keys, NodeAddress, TypedClient, UdpConfig, UdpTransport,
    typed_reader,
};
pub use config::EmbeddedConfig;

/// A complete node of a [typed](biglock::typed) service in your program, with a client of its
/// cluster.
///
/// ```no_run
/// use biglock::typed::{Queryable, Typed};
/// use biglock::{BoxError, NodeId};
/// use biglock_udp::{EmbeddedConfig, EmbeddedNode, Keys, NodeAddress};
///
/// fn serve<S>(id: u64, members: Vec<(NodeId, NodeAddress)>, state: S) -> Result<(), BoxError>
/// where
///     S: Queryable + 'static,
/// {
///     // `Keys::create` and `DiskStorage::create` have made these once.
///     let config = EmbeddedConfig::new(id, members, "data", Keys::read("service.keys")?);
///     let node = EmbeddedNode::start(config, Typed::new(state))?;
///     // Pass clones of `node` to your request handlers.
///     Err(node.wait_until_stopped().into())
/// }
/// ```
///
/// Clones are handles of the same node. Dropping the last one stops it, but only
/// [`shutdown`](EmbeddedNode::shutdown) also transfers its leadership and waits for the client.
///
/// For another storage, transport or kind of state machine, use [`Node::start`] instead.
pub struct EmbeddedNode<S>(Arc<Parts<S>>);

/// The client comes first, so that it is dropped while the node can still close its session.
struct Parts<S> {
    client: TypedClient<S>,
    node: TypedNode<S>,
    transport: UdpTransport,
    /// The address at which others reach the node.
    address: NodeAddress,
}

opaque_debug!(EmbeddedNode<S> where S);

impl<S> Clone for EmbeddedNode<S> {
    fn clone(&self) -> EmbeddedNode<S> {
        EmbeddedNode(self.0.clone())
    }
}

impl<S: Queryable + 'static> EmbeddedNode<S> {
    /// Opens the data directory, binds the socket, and starts the node. `state` must be freshly
    /// created. This blocks while the log is read, but does not wait for a leader.
    ///
    /// # Errors
    /// If the members lack this node, or if one of its parts cannot start. A directory that
    /// [`DiskStorage::create`] has not prepared is an error, because a volume may be missing.
    pub fn start(config: EmbeddedConfig, state: Typed<S>) -> Result<Self, EmbeddedError> {
        let (id, udp) = (config.raft.id, config.udp);
        if !udp.hosts.contains_key(&id) {
            return Err(EmbeddedError::NotListed(id));
        }
        let transport = UdpTransport::bind(udp.clone())?;
        let storage = DiskStorage::open(config.directory, id).map_err(StartError::from)?;
        Self::assemble(config.raft, storage, transport, udp, state)
    }

    /// Starts a whole cluster in this process, for tests and examples. Its nodes have the IDs 1 to
    /// `size`, free loopback ports and a new key. **They keep their data only in memory.**
    ///
    /// # Errors
    /// If a node cannot start, or `size` is above 9.
    pub fn start_local_cluster(
        size: u64,
        mut state: impl FnMut() -> Typed<S>,
    ) -> Result<Vec<Self>, EmbeddedError> {
        let mut udp = UdpConfig::new(NodeId(1), 1, (Ipv4Addr::LOCALHOST, 0).into());
        udp.keys = Some(Keys::generate().map_err(no_random)?);
        let mut transports = BTreeMap::new();
        for id in (1..=size).map(NodeId) {
            transports.insert(id, UdpTransport::bind(UdpConfig { id, ..udp.clone() })?);
        }
        udp.peers = BTreeMap::from_iter(transports.iter().map(|(id, it)| (*id, it.local_addr())));
        let start = |(id, transport): (NodeId, UdpTransport)| {
            let (config, storage) = (Config::new(id.0, 1..=size), MemoryStorage::new());
            let transport = transport.with_peers(udp.peers.clone());
            Self::assemble(config, storage, transport, udp.clone(), state())
        };
        transports.into_iter().map(start).collect()
    }

    fn assemble(
        config: Config,
        storage: impl Storage + 'static,
        transport: UdpTransport,
        mut udp: UdpConfig,
        state: Typed<S>,
    ) -> Result<Self, EmbeddedError> {
        // The client uses the socket's own address, because the listed one may be behind a NAT.
        let local = this_machine::address_of(transport.local_addr());
        let listed = udp.hosts.remove(&config.id).filter(|it| it.port() != 0);
        udp.peers.insert(config.id, local);
        let client = TypedClient::connect(ClientConfig {
            hosts: udp.hosts,
            max_datagram: udp.max_datagram,
            offload: udp.offload,
            keys: udp.keys,
            insecure: udp.insecure,
            ..ClientConfig::new(udp.cluster, udp.peers)
        })?;
        let serving = transport.clone().with_reader(typed_reader(state.clone()));
        Ok(EmbeddedNode(Arc::new(Parts {
            client,
            node: TypedNode::start(config, storage, serving, state)?,
            transport,
            address: listed.unwrap_or(local.into()),
        })))
    }

    /// A client of the whole cluster, which is what a request handler should call. It works whether
    /// or not this node leads, and runs each command exactly once.
    pub fn client(&self) -> &TypedClient<S> {
        &self.0.client
    }

    /// The node itself, for its status, snapshots, and work that only the leader should do.
    pub fn node(&self) -> &Node {
        self.0.node.node()
    }

    /// The node with its local state, for reads and proposals that bypass the client.
    pub fn typed_node(&self) -> &TypedNode<S> {
        &self.0.node
    }

    /// The address of the node's socket.
    pub fn local_addr(&self) -> SocketAddr {
        self.0.transport.local_addr()
    }

    /// [Closes](crate::Client::close) the client, and then [shuts down](Node::shutdown) the node.
    /// In that order, the node still helps to commit the client's last commands.
    ///
    /// # Errors
    /// The reason if the node had stopped itself, and otherwise the error of `close`. The node has
    /// stopped in any case.
    pub fn shutdown(&self) -> Result<(), EmbeddedError> {
        let closed = self.client().close();
        self.node().shutdown()?;
        Ok(closed?)
    }

    /// The async version of [`shutdown`](EmbeddedNode::shutdown). It has a thread while it runs,
    /// and once polled, it continues even if you drop the future.
    ///
    /// # Errors
    /// See [`shutdown`](EmbeddedNode::shutdown). Also if that thread cannot start, in which case
    /// the node keeps running.
    #[must_use = "the node keeps running unless you await this"]
    #[track_caller]
    pub fn shutdown_async(&self) -> impl Future<Output = Result<(), EmbeddedError>> + use<S> {
        let (node, unpolled) = (self.clone(), Unpolled::here());
        async move {
            unpolled.disarm();
            on_thread(move || node.shutdown()).await
        }
    }

    /// Waits until the node has stopped, and returns the reason. After a fatal error, such as a
    /// failed write, your process keeps running, so wait for this and then exit.
    pub fn wait_until_stopped(&self) -> Stopped {
        self.node().wait_until_stopped()
    }

    /// The async version of [`wait_until_stopped`](EmbeddedNode::wait_until_stopped).
    pub fn wait_until_stopped_async(&self) -> NodeFuture<Stopped> {
        self.node().wait_until_stopped_async()
    }
}

/// Why an [`EmbeddedNode`] could not start, or did not shut down cleanly.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum EmbeddedError {
    /// The node is missing from its own list of members.
    #[error("the members have no address for {0}: add it, or correct the node's ID")]
    NotListed(NodeId),
    /// The transport could not be created, for example because its port is in use.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The data directory could not be opened, or the node could not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The client could not be created or closed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The node had stopped itself before the shutdown.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}
