//! What a client needs from the operating system. Models replace it.

use std::io;
use std::net::{SocketAddr, UdpSocket};

use biglock::Clock;
use biglock::lock::opaque_debug;
use socket2::SockRef;

use super::config::ClientConfig;
use crate::peers::{HostLookups, NodeAddress, Resolver};
use crate::random;
use crate::socket::{ClientDatagrams, Datagrams, Socket, any_address};

/// The receive buffer for which a client asks, in bytes. It limits the window of a long answer.
pub const RECEIVE_BUFFER: usize = 512 << 10;

/// The surroundings of a client.
pub struct ClientSystem {
    /// Its socket.
    pub socket: Box<dyn ClientDatagrams>,
    /// The address to which the socket is bound.
    pub local: SocketAddr,
    /// Its resolver.
    pub lookups: Box<dyn HostLookups>,
    /// Its clock, which must advance during the waits of the socket and the resolver.
    pub clock: Clock,
    /// The seed of all its random numbers.
    pub seed: u64,
}

opaque_debug!(ClientSystem);

impl ClientSystem {
    pub(super) fn open(config: &ClientConfig) -> io::Result<ClientSystem> {
        let (socket, local) = open_socket(config)?;
        socket.report_closed_ports();
        if socket.receive_buffer() < RECEIVE_BUFFER {
            // If the system refuses the size, long answers only take more round trips.
            let _ = SockRef::from(&socket.udp).set_recv_buffer_size(RECEIVE_BUFFER);
        }
        Ok(ClientSystem {
            socket: Box::new(socket.with_offload(config.offload)),
            local,
            lookups: Box::new(Resolver::new(NodeAddress::resolve)),
            clock: Clock::monotonic(),
            seed: random::number()?,
        })
    }
}

/// Opens a socket for IPv6 and IPv4. If the system has none, it is for IPv4, unless an IPv6 address
/// is listed. Also returns the address to which it is bound.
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

/// Whether this machine lacks the IP address. Nothing is sent.
pub(super) fn is_of_another_machine(mut address: SocketAddr) -> bool {
    address.set_port(0);
    !address.ip().is_loopback()
        && UdpSocket::bind(address).is_err_and(|why| why.kind() == io::ErrorKind::AddrNotAvailable)
}
