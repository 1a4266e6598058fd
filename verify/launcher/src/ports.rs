//! Reserves loopback ports for nodes that must know each other's addresses before they start.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The ports to reserve from. They are below the ephemeral port range, so the OS does not assign
/// them to other sockets before a node starts or while it restarts.
const PORTS: Range<u16> = 20_000..26_000;

/// A port is reserved by holding a TCP listener, its *mark*, on `port + MARK_OFFSET`.
const MARK_OFFSET: u16 = PORTS.end - PORTS.start;

/// A reservation of loopback addresses that are free for both UDP and TCP. Until it is dropped, no
/// other `Ports` can reserve them, even in another process.
pub struct Ports {
    addresses: Vec<SocketAddr>,
    _marks: Vec<TcpListener>,
}

impl Ports {
    /// Reserves `count` addresses. Fails if too few are free.
    pub fn reserve(count: usize) -> io::Result<Ports> {
        let free = PORTS.filter_map(|_| reserve(next_port()));
        let (addresses, _marks): (Vec<_>, _) = free.take(count).unzip();
        if addresses.len() < count {
            return Err(io::Error::other("too few ports of 127.0.0.1 are free"));
        }
        Ok(Ports { addresses, _marks })
    }

    /// The reserved addresses.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }
}

/// Returns the next port to try. Cycling through the range delays the reuse of a port, so that a
/// node does not receive late datagrams meant for an earlier cluster.
fn next_port() -> u16 {
    static TRIED: AtomicUsize = AtomicUsize::new(0);
    let next = std::process::id() as usize * 499 + TRIED.fetch_add(1, Ordering::Relaxed);
    PORTS.start + (next % PORTS.len()) as u16
}

pub(crate) fn reserve(port: u16) -> Option<(SocketAddr, TcpListener)> {
    // Take the reservation before testing the port. Binding a port that someone else has reserved,
    // even briefly, could keep their node from starting.
    let mark = TcpListener::bind((Ipv4Addr::LOCALHOST, port + MARK_OFFSET)).ok()?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    UdpSocket::bind(address).ok()?;
    TcpListener::bind(address).ok()?;
    Some((address, mark))
}
