//! The operating system resources that a client uses. Model checks replace them with fakes.

use std::io;
use std::net::SocketAddr;

use biglock::Clock;
use biglock::lock::opaque_debug;
use socket2::SockRef;

use super::config::ClientConfig;
use crate::peers::{HostLookups, NodeAddress, Resolver};
use crate::random;
use crate::socket::{ClientDatagrams, Datagrams, Socket, any_address};

/// The socket receive buffer size that a client requests, in bytes. It limits how much of a
/// fragmented reply can be in flight.
pub const RECEIVE_BUFFER: usize = 512 << 10;

/// A client's socket, DNS resolver, clock and random seed, which tests can replace with fakes.
pub struct ClientSystem {
    /// The socket on which the client sends and receives datagrams.
    pub socket: Box<dyn ClientDatagrams>,
    /// The address to which the socket is bound.
    pub local: SocketAddr,
    /// The resolver for host names.
    pub lookups: Box<dyn HostLookups>,
    /// The client's clock. A fake clock must advance while the socket or the resolver blocks.
    pub clock: Clock,
    /// The seed for the client's random numbers.
    pub seed: u64,
    /// The random salt of the client's encryption keys.
    pub salt: u128,
}

opaque_debug!(ClientSystem);

impl ClientSystem {
    pub(super) fn open(config: &ClientConfig) -> io::Result<ClientSystem> {
        let (socket, local) = open_socket(config)?;
        socket.report_closed_ports();
        if socket.receive_buffer() < RECEIVE_BUFFER {
            // Ignore a failure: with a smaller buffer, large replies just take more round trips.
            let _ = SockRef::from(&socket.udp).set_recv_buffer_size(RECEIVE_BUFFER);
        }
        Ok(ClientSystem {
            socket: Box::new(socket.with_offload(config.offload)),
            local,
            lookups: Box::new(Resolver::new(NodeAddress::resolve)),
            clock: Clock::monotonic(),
            seed: random::number()?,
            salt: random::salt(random::number)?,
        })
    }
}

/// Opens a dual-stack socket, and returns it with its bind address. Without dual-stack support,
/// uses IPv6 if an IPv6 address is configured, and IPv4 otherwise.
fn open_socket(config: &ClientConfig) -> io::Result<(Socket, SocketAddr)> {
    let bind = |any| Socket::bind(any).map(|socket| (socket, any));
    let has_both =
        |(socket, _): &(Socket, _)| matches!(SockRef::from(&socket.udp).only_v6(), Ok(false));
    let is_ipv6 = |(_, at): &(_, NodeAddress)| at.ip().is_some_and(|ip| ip.is_ipv6());
    let ipv6 = bind(any_address(false));
    if ipv6.as_ref().is_ok_and(has_both) || config.listed().iter().any(is_ipv6) {
        ipv6
    } else {
        bind(any_address(true))
    }
}

/// Whether `address` is known to belong to another machine.
pub(super) fn is_of_another_machine(address: SocketAddr) -> bool {
    let ip = address.ip();
    !ip.is_loopback() && crate::peers::is_on_interface(ip).is_ok_and(|is_own| !is_own)
}
