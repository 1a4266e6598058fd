//! The configuration of the transport, and what is created from it.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use biglock::lock::Monitor;
use biglock::{Clock, NodeId, TransportError};
use fastrand::Rng;
use socket2::SockRef;

use crate::authentication::{self, Keys, Tickets, is_max_datagram};
use crate::codec::{MAX_DATAGRAM, SAFE_DATAGRAM};
use crate::fragment::SenderFactory;
use crate::link::Link;
use crate::link::system::System;
use crate::locked_state::TransportState;
use crate::locked_state::long_messages::LongMessages;
use crate::locked_state::lookups::Subject;
use crate::peers::{Addresses, NodeAddress};
use crate::socket::probe_port::ProbePort;
use crate::socket::{Datagrams, Socket};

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
    /// both. The names are resolved again every 10 s, and at once if a node falls silent, so a node
    /// may move to another IP address. Default: empty.
    pub hosts: BTreeMap<NodeId, NodeAddress>,
    /// The longest datagram to send, in bytes. Default: 1,200, which no network fragments. The
    /// maximum is 65,507. A longer message is sent in fragments. Raise it if the network carries
    /// longer packets. The node uses them only to receivers where they arrive, and on its own
    /// machine it always uses longer ones. Every node accepts datagrams up to the maximum.
    ///
    /// As long as the cluster has a member of release 0.1.0, this also limits the length of a
    /// command, so use the same value on all nodes.
    pub max_datagram: usize,
    /// Whether the node passes many datagrams in one system call, on Linux (`UDP_SEGMENT` and
    /// `UDP_GRO`). If the system refuses such a batch, or the network loses it, datagrams leave
    /// singly. Where batches never arrive, turn it off to save the occasional new attempt. A node
    /// on a loopback address uses no batches. Default: true.
    pub offload: bool,
    /// The shared keys of the cluster. With them, the node accepts only authenticated datagrams,
    /// and reads the key file again every 10 seconds. All nodes and clients need them. Default:
    /// `None`.
    pub keys: Option<Keys>,
    /// Whether the node asks the machine of its leader if the process still runs when a heartbeat
    /// is missing. If not, it notices a crash after the election timeout. Default: true.
    pub check_processes: bool,
    /// The TCP port by which other machines check this process if theirs gets no ICMP message about
    /// the UDP port. It carries no data. It is not opened on loopback, or without
    /// `check_processes`. Default: 0, so the system chooses it; set it to pass a firewall.
    pub probe_port: u16,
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

/// The receive timeout, after which the receiver checks whether it should stop. This limits the
/// time to stop if the wake-up datagram is lost. Closing the receiving half of the socket is no
/// alternative: it wakes the receiver only on Linux, and `recv_from` of std may then panic, because
/// the system has not set the sender's address.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(1);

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
            offload: true,
            keys: None,
            check_processes: true,
            probe_port: 0,
            receive_buffer: None,
            send_buffer: None,
        }
    }

    /// Validates the configuration and binds the socket. `listen` gets the chosen port.
    pub(super) fn bind(&mut self) -> Result<Socket, TransportError> {
        let listen = self.listen;
        let failed = |what: String| move |e: io::Error| TransportError::new(what, Some(e));
        if !is_max_datagram(self.keys.is_some(), self.max_datagram) {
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
        // Datagrams on loopback are long anyway, and the call that receives a batch is slower.
        let offload = self.offload && !listen.ip().is_loopback();
        let mut socket = socket.with_reply_addresses().with_offload(offload);
        if self.check_processes && !listen.ip().is_loopback() {
            let port = self.probe_port;
            socket.probe_port = match ProbePort::open(listen, port) {
                // Only a port that the user has configured must be available.
                Err(_) if port == 0 => None,
                opened => Some(opened.map_err(failed(format!(
                    "cannot listen on the TCP port {port}: choose another probe port, or 0 for any"
                )))?),
            };
        }
        if self.keys.is_none() && !listen.ip().is_loopback() {
            tracing::warn!(
                %listen,
                "other machines can send to this node, and it has no keys: any process that can \
                 send to it can change its data"
            );
        }
        let sizes = SockRef::from(&socket.udp);
        let (receive, send) = (self.receive_buffer, self.send_buffer);
        // Only a size that the user has configured must be accepted.
        let required = |set: io::Result<()>, size: Option<usize>, which: &str| {
            let what = format!("cannot set a {which} buffer of {size:?} bytes");
            size.map_or(Ok(()), |_| set.map_err(failed(what)))
        };
        let set = sizes.set_recv_buffer_size(receive.unwrap_or(RECEIVE_BUFFER));
        required(set, receive, "receive")?;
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
        let set = sizes.set_send_buffer_size(send.unwrap_or(SEND_BUFFER));
        required(set, send, "send")?;
        let local = socket.udp.local_addr();
        self.listen = local.map_err(failed(format!("cannot read the port of {listen}")))?;
        let set = socket.udp.set_read_timeout(Some(RECEIVE_TIMEOUT));
        set.map_err(failed(format!("cannot set a receive timeout on {listen}")))?;
        Ok(socket)
    }

    /// Creates what the threads share.
    ///
    /// # Errors
    /// If the system provides no random numbers.
    pub(super) fn into_link(
        self,
        socket: Arc<dyn Datagrams>,
        system: Arc<dyn System>,
        clock: Clock,
    ) -> io::Result<Link> {
        let room = |length| authentication::room(self.keys.is_some(), length);
        let (max_datagram, safe_datagram) = (room(self.max_datagram), room(SAFE_DATAGRAM));
        let addresses = Addresses::new(self.id, self.peers, self.hosts);
        let tickets = Tickets::new(system.random()?);
        let random = Rng::with_seed(system.random()?);
        let senders = SenderFactory {
            max_datagram,
            safe_datagram,
            has_offload: self.offload,
            random,
        };
        let mut state = TransportState::new(addresses, tickets, LongMessages::new(senders));
        state.socket = Some(socket.clone());
        state.schedule_host_names();
        if self.keys.as_ref().is_some_and(Keys::has_file) {
            state.lookups.0.entry(Subject::KeyFile).or_default().due = clock.now() + Keys::INTERVAL;
        }
        Ok(Link {
            id: self.id,
            cluster: self.cluster,
            receive_buffer: socket.receive_buffer(),
            socket: Arc::downgrade(&socket),
            system,
            keys: self.keys,
            local: self.listen,
            max_datagram,
            safe_datagram,
            check_processes: self.check_processes,
            counts: Default::default(),
            patience: Default::default(),
            monitor: Arc::new(Monitor::with_clock(state, clock)),
        })
    }
}
