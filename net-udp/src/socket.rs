//! The UDP socket of a node or a client. It can answer from the address that was asked, and reaches
//! IPv4 addresses from an IPv6 socket.

mod addresses;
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
use probe_port::ProbePort;
use system::ReplyAddresses;

/// The length of a datagram, its source, and the own address to which it was sent if the socket
/// listens on several.
pub type Received = (usize, SocketAddr, Option<IpAddr>);

/// The calls of a socket, which models replace.
pub trait Datagrams: Send + Sync {
    /// Sends a datagram, if possible from the address `own`.
    fn send(&self, bytes: &[u8], to: SocketAddr, own: Option<IpAddr>) -> io::Result<()>;

    /// Waits for a datagram. If it is expected `soon`, spins for a moment first.
    fn receive(&self, buffer: &mut [u8], soon: bool) -> io::Result<Received>;

    /// Receives a datagram that has already arrived.
    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received>;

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
    /// Only for a socket that listens on several addresses.
    replies: Option<ReplyAddresses>,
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
            replies: None,
            probe_port: None,
        })
    }

    /// Replies from the address that was asked, if this socket listens on several and the system
    /// permits that.
    pub(crate) fn with_reply_addresses(mut self) -> Socket {
        let local = self.udp.local_addr();
        if local.is_ok_and(|local| local.ip().is_unspecified()) {
            self.replies = ReplyAddresses::of(&self.udp);
        }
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
        match system::wait_for_event(&self.udp, wait) {
            Some(true) => self.receive_now(buffer).ok_or(io::ErrorKind::Other.into()),
            Some(false) => Err(io::ErrorKind::TimedOut.into()),
            None => {
                self.udp.set_read_timeout(Some(wait))?;
                self.receive(buffer, false)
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
        if let (Some(replies), Some(own)) = (&self.replies, own)
            && replies.send(&self.udp, bytes, address, own)
        {
            return Ok(());
        }
        self.udp.send_to(bytes, address).map(drop)
    }

    fn receive(&self, buffer: &mut [u8], soon: bool) -> io::Result<Received> {
        // The first poll comes even if no spin follows. Then the blocking call replaces it.
        let mut is_first = true;
        let poll = || {
            if std::mem::take(&mut is_first) {
                None
            } else {
                self.receive_now(buffer)
            }
        };
        if soon
            && cfg!(unix)
            && let Some(received) = spin_wait(poll)
        {
            return Ok(received);
        }
        let ((length, from), own) = match &self.replies {
            Some(replies) => replies.receive(&self.udp, buffer, true)?,
            None => (self.udp.recv_from(buffer)?, None),
        };
        Ok((length, without_mapping(from), own))
    }

    #[cfg(unix)]
    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received> {
        use rustix::net::{RecvFlags, recvfrom};
        let ((length, from), own) = match &self.replies {
            Some(replies) => replies.receive(&self.udp, buffer, false).ok()?,
            None => {
                let (length, _, from) = recvfrom(&self.udp, buffer, RecvFlags::DONTWAIT).ok()?;
                ((length, SocketAddr::try_from(from?).ok()?), None)
            }
        };
        Some((length, without_mapping(from), own))
    }

    /// On other systems, datagrams are processed one by one.
    #[cfg(not(unix))]
    fn receive_now(&self, _: &mut [u8]) -> Option<Received> {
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

/// Whether a receive call has timed out. Systems use one of two names for that.
pub(crate) fn is_timeout(error: &io::Error) -> bool {
    use io::ErrorKind::{TimedOut, WouldBlock};
    matches!(error.kind(), WouldBlock | TimedOut)
}

#[cfg(test)]
mod tests;
