//! The UDP socket of a node or client. Beyond a plain socket, it can reply from the local address
//! at which a request arrived, reach IPv4 peers from an IPv6 socket, and send or receive a *batch*
//! of datagrams in one system call (GSO and GRO on Linux).

mod addresses;
pub(crate) mod batch;
pub(crate) mod probe_port;
#[cfg_attr(
    any(target_os = "linux", target_os = "android"),
    path = "socket/linux.rs"
)]
#[cfg_attr(
    not(any(target_os = "linux", target_os = "android")),
    path = "socket/other_systems.rs"
)]
mod system;

use std::cell::Cell;
use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV6, UdpSocket};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

use biglock::lock::spin_wait;
use socket2::{Domain, Protocol, SockRef, Type};

use addresses::without_mapping;
pub(crate) use addresses::{any_address, own_address};
use batch::Batch;
use probe_port::ProbePort;

/// A received datagram's `(length, source address, local destination IP)`. The local IP is reported
/// only if the socket is bound to a wildcard address.
pub type Received = (usize, SocketAddr, Option<IpAddr>);

/// A received [`Batch`]: its total length and addresses, and the length of each datagram in it.
pub type ReceivedBatch = (Received, usize);

fn single(received: Received) -> ReceivedBatch {
    (received, received.0)
}

/// The socket operations, as a trait so that model checks can substitute a fake network. Nodes and
/// clients always receive through the batch methods, which by default return a single datagram.
pub trait Datagrams: Send + Sync {
    /// Sends a datagram, with `own` as its source IP if possible.
    fn send(&self, bytes: &[u8], to: SocketAddr, own: Option<IpAddr>) -> io::Result<()>;

    /// Waits for a datagram. If it is expected `soon`, spins for a moment first.
    fn receive(&self, buffer: &mut [u8], soon: bool) -> io::Result<Received>;

    /// Receives a datagram that has already arrived.
    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received>;

    /// Sends several datagrams in one system call. On error, the caller sends them one by one.
    fn send_batch(&self, _: Batch<'_>, _to: SocketAddr, _own: Option<IpAddr>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Like [`receive`](Datagrams::receive), but may return several datagrams that the kernel has
    /// coalesced (GRO).
    fn receive_batch(&self, buffer: &mut [u8], soon: bool) -> io::Result<ReceivedBatch> {
        self.receive(buffer, soon).map(single)
    }

    /// Like [`receive_now`](Datagrams::receive_now), but may return several coalesced datagrams.
    fn receive_batch_now(&self, buffer: &mut [u8]) -> Option<ReceivedBatch> {
        self.receive_now(buffer).map(single)
    }

    /// The size of the socket's receive buffer (`SO_RCVBUF`), in bytes.
    fn receive_buffer(&self) -> usize;

    /// Whether the socket's send buffer is at least half full. Always false outside Linux.
    fn is_congested(&self) -> bool {
        false
    }

    /// The TCP port that peers' failure detectors can probe, if any. It closes with this socket.
    fn probe_port(&self) -> Option<u16> {
        None
    }
}

/// The additional socket operations that a client needs.
pub trait ClientDatagrams: Datagrams + UnwindSafe + RefUnwindSafe {
    /// Waits up to `wait` for a datagram, and then fails with a timeout. Fails early, with a
    /// different error, if ICMP reports that an earlier datagram was sent to a closed port.
    fn receive_within(&self, buffer: &mut [u8], wait: Duration) -> io::Result<Received>;

    /// Like `receive_within`, but may return several coalesced datagrams.
    fn receive_batch_within(&self, buffer: &mut [u8], wait: Duration) -> io::Result<ReceivedBatch> {
        self.receive_within(buffer, wait).map(single)
    }

    /// Takes the next queued ICMP "port unreachable" error, and returns the unreachable address.
    fn next_closed_port(&self) -> Option<SocketAddr>;

    /// Sends a datagram on a socket that is connected to `to`.
    fn send_connected(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        self.send(bytes, to, None)
    }
}

pub(crate) struct Socket {
    pub(crate) udp: UdpSocket,
    is_ipv6: bool,
    /// Whether the kernel reports the local IP at which each datagram arrived (`IP_PKTINFO`).
    has_reply_addresses: bool,
    /// Whether GSO and GRO are enabled.
    has_offload: bool,
    pub(crate) probe_port: Option<ProbePort>,
}

impl Socket {
    /// Opens a socket. A socket bound to `[::]` also accepts IPv4, if the OS allows that.
    pub(crate) fn bind(address: SocketAddr) -> io::Result<Socket> {
        if cfg!(target_vendor = "apple") && address == any_address(false) {
            // For `[::]:0`, macOS may pick a port that an IPv4 socket already uses, and that socket
            // would get our IPv4 datagrams. So look for a port that is also free for IPv4.
            let free_for_ipv4 = || UdpSocket::bind(any_address(true))?.local_addr();
            let ports = (0..16).filter_map(|_| Some(free_for_ipv4().ok()?.port()));
            return Socket::bind_preferring(address, ports);
        }
        Socket::bind_to(address)
    }

    /// Binds to the first free port in `ports`, or to the port of `address` if none is free.
    fn bind_preferring(
        address: SocketAddr,
        mut ports: impl Iterator<Item = u16>,
    ) -> io::Result<Socket> {
        let bound = ports.find_map(|port| Socket::bind_to((address.ip(), port).into()).ok());
        bound.map_or_else(|| Socket::bind_to(address), Ok)
    }

    fn bind_to(address: SocketAddr) -> io::Result<Socket> {
        let domain = Domain::for_address(address);
        let socket = socket2::Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
        if address.is_ipv6() && address.ip().is_unspecified() {
            // Ignore a failure: an IPv6-only socket is still useful.
            let _ = socket.set_only_v6(false);
        }
        system::permit_fragments(&socket);
        if cfg!(target_vendor = "apple") {
            // On macOS, a datagram cannot be larger than the send buffer (9,216 bytes by default).
            let _ = socket.set_send_buffer_size(1 << 17);
        }
        socket.bind(&address.into())?;
        Ok(Socket {
            udp: socket.into(),
            is_ipv6: address.is_ipv6(),
            has_reply_addresses: false,
            has_offload: false,
            probe_port: None,
        })
    }

    /// Makes a socket on a wildcard address report the local IP at which each datagram arrives, so
    /// that the reply can be sent from that IP. Does nothing if the OS lacks support.
    pub(crate) fn with_reply_addresses(mut self) -> Socket {
        let local = self.udp.local_addr();
        if local.is_ok_and(|local| local.ip().is_unspecified()) {
            self.has_reply_addresses = system::report_own_addresses(&self.udp, self.is_ipv6);
        }
        self
    }

    /// Enables GSO and GRO, if wanted and supported. The caller must then receive with the batch
    /// methods, because the other methods do not report the boundaries between coalesced datagrams.
    pub(crate) fn with_offload(mut self, is_wanted: bool) -> Socket {
        self.has_offload = is_wanted && system::enable_offload(&self.udp);
        self
    }

    /// Asks the OS to report ICMP "port unreachable" errors, if it can. After such an error
    /// arrives, the next call on the socket fails.
    pub(crate) fn report_closed_ports(&self) {
        system::report_errors(&self.udp, self.is_ipv6);
    }

    /// Converts an IPv4 address to its IPv4-mapped form if this is an IPv6 socket.
    fn mapped(&self, address: SocketAddr) -> SocketAddr {
        match address {
            SocketAddr::V4(v4) if self.is_ipv6 => {
                let ip = v4.ip().to_ipv6_mapped();
                SocketAddrV6::new(ip, v4.port(), 0, 0).into()
            }
            _ => address,
        }
    }
}

impl ClientDatagrams for Socket {
    fn receive_within(&self, buffer: &mut [u8], wait: Duration) -> io::Result<Received> {
        Ok(self.receive_batch_within(buffer, wait)?.0)
    }

    fn receive_batch_within(&self, buffer: &mut [u8], wait: Duration) -> io::Result<ReceivedBatch> {
        match system::wait_for_event(&self.udp, wait) {
            Some(true) => self
                .receive_batch_now(buffer)
                .ok_or(io::ErrorKind::Other.into()),
            Some(false) => Err(io::ErrorKind::TimedOut.into()),
            None => {
                self.udp.set_read_timeout(Some(wait))?;
                self.receive_batch(buffer, false)
            }
        }
    }

    fn next_closed_port(&self) -> Option<SocketAddr> {
        system::next_closed_port(&self.udp).map(without_mapping)
    }

    fn send_connected(&self, bytes: &[u8], _: SocketAddr) -> io::Result<()> {
        // Some systems refuse an address on a connected socket.
        self.udp.send(bytes).map(drop)
    }
}

impl Datagrams for Socket {
    fn send(&self, bytes: &[u8], to: SocketAddr, own: Option<IpAddr>) -> io::Result<()> {
        let address = self.mapped(to);
        // Sending from `own` fails if the machine no longer has that IP. Then let the OS choose.
        if own.is_some() && system::send(&self.udp, Batch::single(bytes), address, own).is_ok() {
            return Ok(());
        }
        self.udp.send_to(bytes, address).map(drop)
    }

    fn send_batch(&self, batch: Batch<'_>, to: SocketAddr, own: Option<IpAddr>) -> io::Result<()> {
        if !self.has_offload {
            return Err(io::ErrorKind::Unsupported.into());
        }
        system::send(&self.udp, batch, self.mapped(to), own)
    }

    fn receive(&self, buffer: &mut [u8], soon: bool) -> io::Result<Received> {
        Ok(self.receive_batch(buffer, soon)?.0)
    }

    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received> {
        Some(self.receive_batch_now(buffer)?.0)
    }

    fn receive_batch(&self, buffer: &mut [u8], soon: bool) -> io::Result<ReceivedBatch> {
        // `spin_wait` always polls once, even if it then decides not to spin. Skip that first poll
        // to save a system call, because the blocking receive below would find the same datagram.
        let mut is_first = true;
        let poll = || {
            if std::mem::take(&mut is_first) {
                None
            } else {
                self.receive_batch_now(buffer)
            }
        };
        if soon
            && cfg!(unix)
            && let Some(received) = spin_wait(poll)
        {
            return Ok(received);
        }
        if self.has_offload || self.has_reply_addresses {
            return system::receive(&self.udp, buffer, true);
        }
        let (length, from) = self.udp.recv_from(buffer)?;
        Ok(single((length, without_mapping(from), None)))
    }

    #[cfg(unix)]
    fn receive_batch_now(&self, buffer: &mut [u8]) -> Option<ReceivedBatch> {
        use rustix::net::{RecvFlags, recvfrom};
        if self.has_offload || self.has_reply_addresses {
            return system::receive(&self.udp, buffer, false).ok();
        }
        let (length, _, from) = recvfrom(&self.udp, buffer, RecvFlags::DONTWAIT).ok()?;
        let from = SocketAddr::try_from(from?).ok()?;
        Some(single((length, without_mapping(from), None)))
    }

    /// Non-blocking receives are implemented only for Unix. Elsewhere, datagrams are processed one
    /// by one.
    #[cfg(not(unix))]
    fn receive_batch_now(&self, _: &mut [u8]) -> Option<ReceivedBatch> {
        None
    }

    fn receive_buffer(&self) -> usize {
        let size = SockRef::from(&self.udp).recv_buffer_size();
        size.unwrap_or(64 << 10)
    }

    fn is_congested(&self) -> bool {
        system::is_congested(&self.udp)
    }

    fn probe_port(&self) -> Option<u16> {
        self.probe_port.as_ref().map(ProbePort::port)
    }
}

/// Calls `body` with a thread-local buffer of `length` bytes, to avoid an allocation per datagram.
pub(crate) fn with_buffer(length: usize, body: impl FnOnce(&mut [u8])) {
    thread_local! {
        static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    }
    // Use `try_with`, because the destructor of another thread-local may send a datagram after
    // `BUFFER` has been destroyed.
    let mut buffer = BUFFER.try_with(Cell::take).unwrap_or_default();
    if buffer.len() < length {
        buffer = vec![0; length];
    }
    body(&mut buffer[..length]);
    let _ = BUFFER.try_with(|kept| kept.set(buffer));
}

/// Whether a receive call has timed out. The error kind for that depends on the OS.
pub(crate) fn is_timeout(error: &io::Error) -> bool {
    use io::ErrorKind::{TimedOut, WouldBlock};
    matches!(error.kind(), WouldBlock | TimedOut)
}

#[cfg(test)]
mod tests;
