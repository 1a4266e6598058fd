//! The configuration of the transport, and the socket that is created from it.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

use biglock::{NodeId, TransportError};
use socket2::SockRef;

use crate::NodeAddress;
use crate::authentication::{Keys, OVERHEAD};
use crate::codec::{MAX_DATAGRAM, SAFE_DATAGRAM, is_max_datagram};
use crate::socket::Socket;

/// The configuration of a [`UdpTransport`](crate::UdpTransport). Create it with [`UdpConfig::new`],
/// and change fields as needed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UdpConfig {
    /// The id of this node.
    pub id: NodeId,
    /// The cluster number. It must be the same on every node, and differ from those of other
    /// clusters in the network.
    pub cluster: u64,
    /// The address to listen on and to send from. With port 0, the system chooses the port; see
    /// [`UdpTransport::local_addr`](crate::UdpTransport::local_addr).
    pub listen: SocketAddr,
    /// The addresses of the other nodes. An entry for this node is ignored. A member that was
    /// added or moved has an address in the log, too, which takes precedence. Default: empty.
    /// [`with_peers`](crate::UdpTransport::with_peers) can set them later.
    pub peers: BTreeMap<NodeId, SocketAddr>,
    /// Other nodes whose address is a host name. They are like `peers`, and no node should be in
    /// both. The names are resolved again every 10 s, so a node may move to another IP address.
    /// Default: empty.
    pub hosts: BTreeMap<NodeId, NodeAddress>,
    /// The longest datagram to send, in bytes. Default: 1,200, which no network fragments. The
    /// maximum is 65,507. A longer message is sent in pieces. Raise it if the network carries
    /// longer packets. The node uses them only to receivers where they arrive, and on its own
    /// machine it always uses longer ones. Every node accepts datagrams of any length.
    ///
    /// As long as the cluster has a member of release 0.1.0, this also limits the length of a
    /// command, so use the same value on all nodes.
    pub max_datagram: usize,
    /// The shared keys of the cluster. With them, the node accepts only authenticated datagrams,
    /// and reads the key file again every 10 seconds. All nodes and clients need them. Default:
    /// `None`.
    pub keys: Option<Keys>,
    /// Whether the node asks the machine of its leader if the process still runs when a heartbeat
    /// is missing. If not, the end of a leader is noticed after the election timeout. Default: true.
    pub check_processes: bool,
    /// The size of the receive buffer of the system, in bytes (`SO_RCVBUF`). Datagrams that do not
    /// fit are lost. Default: 4 MiB, or the maximum that the system allows.
    pub receive_buffer: Option<usize>,
    /// The size of the send buffer of the system, in bytes (`SO_SNDBUF`). Sending blocks while it
    /// is full. Default: 1 MiB, or the maximum that the system allows.
    pub send_buffer: Option<usize>,
}

/// Sufficient for the datagrams that arrive while a slow disk write blocks the receiver.
const RECEIVE_BUFFER: usize = 4 << 20;
const SEND_BUFFER: usize = 1 << 20;

impl UdpConfig {
    /// A configuration with the defaults above, and without peers.
    pub fn new(id: NodeId, cluster: u64, listen: SocketAddr) -> UdpConfig {
        UdpConfig {
            id,
            cluster,
            listen,
            peers: BTreeMap::new(),
            hosts: BTreeMap::new(),
            max_datagram: SAFE_DATAGRAM,
            keys: None,
            check_processes: true,
            receive_buffer: None,
            send_buffer: None,
        }
    }

    /// Validates the configuration and binds the socket.
    pub(super) fn bind(&self) -> Result<Socket, TransportError> {
        let listen = self.listen;
        let failed = |what: String| move |e: io::Error| TransportError::new(what, Some(e));
        let beside = self.keys.as_ref().map_or(0, |_| OVERHEAD);
        if self.max_datagram > MAX_DATAGRAM
            || !is_max_datagram(self.max_datagram.saturating_sub(beside))
        {
            let asked = self.max_datagram;
            let what = format!(
                "max_datagram is {asked} bytes: set it to {SAFE_DATAGRAM}, which no network \
                 fragments, or to at most {MAX_DATAGRAM}"
            );
            return Err(TransportError::new(what, None));
        }
        let socket = Socket::bind(listen).map_err(failed(format!(
            "cannot listen on {listen}: check that no other process uses this address, \
             and that it belongs to this machine"
        )))?;
        let socket = socket.with_reply_addresses();
        if self.keys.is_none() && !listen.ip().is_loopback() {
            tracing::warn!(
                %listen,
                "other machines can send to this node, and it has no keys: any process that can \
                 send to it can change its data"
            );
        }
        let sizes = SockRef::from(&socket.udp);
        let receive = self.receive_buffer;
        sizes
            .set_recv_buffer_size(receive.unwrap_or(RECEIVE_BUFFER))
            .or_else(|error| receive.map_or(Ok(()), |_| Err(error)))
            .map_err(failed(format!(
                "cannot set a receive buffer of {receive:?} bytes"
            )))?;
        // Linux accepts any size, but silently limits it to a system-wide maximum.
        if let (Some(asked), Ok(got)) = (receive, sizes.recv_buffer_size())
            && got < asked
        {
            tracing::warn!(
                asked,
                got,
                "the receive buffer is smaller than configured: raise net.core.rmem_max"
            );
        }
        let send = self.send_buffer;
        sizes
            .set_send_buffer_size(send.unwrap_or(SEND_BUFFER))
            .or_else(|error| send.map_or(Ok(()), |_| Err(error)))
            .map_err(failed(format!(
                "cannot set a send buffer of {send:?} bytes"
            )))?;
        Ok(socket)
    }
}
