//! The operating system resources that a client uses. Model checks replace them with fakes.

use std::io;
use std::net::SocketAddr;

use biglock::Clock;
use biglock::lock::opaque_debug;
use socket2::SockRef;

use crate::client::config::ClientConfig;
use crate::peers::{HostLookups, NodeAddress, Resolver};
use crate::random;
use crate::socket::{ClientDatagrams, Datagrams, Socket, any_address};

/// The socket receive buffer size that a client requests, in bytes. It limits how much of a
/// fragmented reply can be in flight.
pub const RECEIVE_BUFFER: usize = 512 << 10;

/// A client's sockets, DNS resolver and clock, which tests can replace with fakes.
pub struct ClientSystem {
    /// Opens the socket of a new lane.
    pub open_socket: Box<dyn Fn() -> io::Result<LaneSocket> + Send + Sync>,
    /// The resolver for host names.
    pub lookups: Box<dyn HostLookups>,
    /// The client's clock. A fake clock must advance while a socket or the resolver blocks.
    pub clock: Clock,
    /// Returns the ID of the current process, which changes with a fork.
    pub process_id: fn() -> u32,
}

/// The socket of one lane, and the random numbers that go with it.
pub struct LaneSocket {
    /// The socket on which the lane sends and receives datagrams.
    pub socket: Box<dyn ClientDatagrams>,
    /// The address to which the socket is bound.
    pub local: SocketAddr,
    /// The seed for the lane's random numbers.
    pub seed: u64,
    /// The random salt of the lane's encryption keys. No two sockets may have the same.
    pub salt: u128,
}

opaque_debug!(ClientSystem);
opaque_debug!(LaneSocket);

impl ClientSystem {
    pub(crate) fn real(config: ClientConfig) -> ClientSystem {
        ClientSystem {
            open_socket: Box::new(move || LaneSocket::open(&config)),
            lookups: Box::new(Resolver::new(NodeAddress::resolve)),
            clock: Clock::monotonic(),
            process_id: std::process::id,
        }
    }

    /// A system for a test that makes one call at a time, and so needs only one socket. `fake` is
    /// both that socket and the resolver.
    pub fn with_one_socket(
        fake: impl ClientDatagrams + HostLookups + Clone + 'static,
        (local, seed): (SocketAddr, u64),
        clock: Clock,
    ) -> ClientSystem {
        ClientSystem {
            lookups: Box::new(fake.clone()),
            open_socket: Box::new(move || {
                let (socket, salt) = (Box::new(fake.clone()), 0);
                Ok(LaneSocket {
                    socket,
                    local,
                    seed,
                    salt,
                })
            }),
            clock,
            process_id: || 1,
        }
    }
}

impl LaneSocket {
    fn open(config: &ClientConfig) -> io::Result<LaneSocket> {
        let (socket, local) = open_socket(config)?;
        socket.report_closed_ports();
        if socket.receive_buffer() < RECEIVE_BUFFER {
            // Ignore a failure: with a smaller buffer, large replies just take more round trips.
            let _ = SockRef::from(&socket.udp).set_recv_buffer_size(RECEIVE_BUFFER);
        }
        Ok(LaneSocket {
            socket: Box::new(socket.with_offload(config.offload)),
            local,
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
    if ipv6.as_ref().is_ok_and(has_both) || config.configured().iter().any(is_ipv6) {
        ipv6
    } else {
        bind(any_address(true))
    }
}

/// Whether `address` is known to belong to another machine.
pub(crate) fn is_of_another_machine(address: SocketAddr) -> bool {
    let ip = address.ip();
    !ip.is_loopback() && crate::peers::is_on_interface(ip).is_ok_and(|is_own| !is_own)
}
