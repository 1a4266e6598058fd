//! The UDP socket of a node or a client. It can answer from the address that was asked, reaches
//! IPv4 addresses from an IPv6 socket, and passes several datagrams in one system call.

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
use batch::{BATCH_BUFFER, Batch, Joiner};
use probe_port::ProbePort;

/// The length of a datagram, its source, and the own address to which it was sent if the socket
/// listens on several.
pub type Received = (usize, SocketAddr, Option<IpAddr>);

/// The same for a [`Batch`], and the length of each of its datagrams.
pub type ReceivedBatch = (Received, usize);

fn single(received: Received) -> ReceivedBatch {
    (received, received.0)
}

/// The calls of a socket, which models replace. Nodes and clients receive by the methods for
/// batches, whose defaults pass single datagrams.
pub trait Datagrams: Send + Sync {
    /// Sends a datagram, if possible from the address `own`.
    fn send(&self, bytes: &[u8], to: SocketAddr, own: Option<IpAddr>) -> io::Result<()>;

    /// Waits for a datagram. If it is expected `soon`, spins for a moment first.
    fn receive(&self, buffer: &mut [u8], soon: bool) -> io::Result<Received>;

    /// Receives a datagram that has already arrived.
    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received>;

    /// Sends several datagrams in one call. After an error, the caller sends them singly.
    fn send_batch(&self, _: Batch<'_>, _to: SocketAddr, _own: Option<IpAddr>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Like [`receive`](Datagrams::receive), for datagrams that the system may have joined.
    fn receive_batch(&self, buffer: &mut [u8], soon: bool) -> io::Result<ReceivedBatch> {
        self.receive(buffer, soon).map(single)
    }

    /// The same for [`receive_now`](Datagrams::receive_now).
    fn receive_batch_now(&self, buffer: &mut [u8]) -> Option<ReceivedBatch> {
        self.receive_now(buffer).map(single)
    }

    /// The size of the receive buffer of the system, in bytes.
    fn receive_buffer(&self) -> usize;

    /// Whether half of the send buffer of the system is in use.
    fn is_congested(&self) -> bool {
        false
    }

    /// The TCP port that is open for as long as this socket, if there is one.
    fn probe_port(&self) -> Option<u16> {
        None
    }
}

/// The calls of a client's socket.
pub trait ClientDatagrams: Datagrams + UnwindSafe + RefUnwindSafe {
    /// Waits for a datagram. Fails with a timeout after this time, and with another error at the
    /// report of a closed port.
    fn receive_within(&self, buffer: &mut [u8], wait: Duration) -> io::Result<Received>;

    /// The same for datagrams that the system may have joined.
    fn receive_batch_within(&self, buffer: &mut [u8], wait: Duration) -> io::Result<ReceivedBatch> {
        self.receive_within(buffer, wait).map(single)
    }

    /// Takes the next of these reports.
    fn next_closed_port(&self) -> Option<SocketAddr>;

    /// Sends a datagram on a socket that is connected to `to`.
    fn send_connected(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        self.send(bytes, to, None)
    }
}

pub(crate) struct Socket {
    pub(crate) udp: UdpSocket,
    is_ipv6: bool,
    /// Whether the system reports the address to which each datagram was sent.
    has_reply_addresses: bool,
    /// Whether the system splits and joins batches.
    has_offload: bool,
    pub(crate) probe_port: Option<ProbePort>,
}

impl Socket {
    /// Opens a socket. One that listens on all IPv6 addresses also listens on all IPv4 addresses,
    /// if the system permits that.
    pub(crate) fn bind(address: SocketAddr) -> io::Result<Socket> {
        if cfg!(target_vendor = "apple") && address == any_address(false) {
            // There, the system may choose the port of an IPv4 socket, which then receives the
            // datagrams for this one.
            let free_for_ipv4 = || UdpSocket::bind(any_address(true))?.local_addr();
            let ports = (0..16).filter_map(|_| Some(free_for_ipv4().ok()?.port()));
            return Socket::bind_preferring(address, ports);
        }
        Socket::bind_to(address)
    }

    /// Uses the first of these ports that is free, or else that of `address`.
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
            // Without IPv4, IPv6 is still useful.
            let _ = socket.set_only_v6(false);
        }
        system::permit_fragments(&socket);
        if cfg!(target_vendor = "apple") {
            // There, no datagram may be longer than this buffer, which has 9,216 bytes by default.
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

    /// Replies from the address that was asked, if this socket listens on several and the system
    /// permits that.
    pub(crate) fn with_reply_addresses(mut self) -> Socket {
        let local = self.udp.local_addr();
        if local.is_ok_and(|local| local.ip().is_unspecified()) {
            self.has_reply_addresses = system::report_own_addresses(&self.udp, self.is_ipv6);
        }
        self
    }

    /// Sends and receives batches, if that is wanted and the system can. Then only the methods for
    /// batches show where a received datagram ends.
    pub(crate) fn with_offload(mut self, is_wanted: bool) -> Socket {
        self.has_offload = is_wanted && system::enable_offload(&self.udp);
        self
    }

    /// Lets the system report the datagrams that found no process, if it can. The next call of the
    /// socket fails after such a report.
    pub(crate) fn report_closed_ports(&self) {
        system::report_errors(&self.udp, self.is_ipv6);
    }

    /// The form of an address for the system.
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
        // The machine may have lost that address.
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
        // The first poll comes even if no spin follows. Then the blocking call replaces it.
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

    /// On other systems, datagrams are processed one by one.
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

/// Provides a buffer of this length, without an allocation per datagram.
pub(crate) fn with_buffer(length: usize, body: impl FnOnce(&mut [u8])) {
    thread_local! {
        static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    }
    // A thread that ends may destroy the buffer before a thread-local value that still sends.
    let mut buffer = BUFFER.try_with(Cell::take).unwrap_or_default();
    if buffer.len() < length {
        buffer = vec![0; length];
    }
    body(&mut buffer[..length]);
    let _ = BUFFER.try_with(|kept| kept.set(buffer));
}

/// Provides a buffer to encode any datagram, and a joiner.
pub(crate) fn with_joiner(body: impl FnOnce(&mut [u8], &mut Joiner<'_>)) {
    with_buffer(2 * BATCH_BUFFER, |buffer| {
        let (datagram, batch) = buffer.split_at_mut(BATCH_BUFFER);
        body(datagram, &mut Joiner::new(batch));
    });
}

/// Whether a receive call has timed out. Systems use one of two names for that.
pub(crate) fn is_timeout(error: &io::Error) -> bool {
    use io::ErrorKind::{TimedOut, WouldBlock};
    matches!(error.kind(), WouldBlock | TimedOut)
}

#[cfg(test)]
mod tests;
