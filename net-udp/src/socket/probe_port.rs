//! A TCP port that shows other machines whether this process runs: the system accepts connections
//! while it does, and refuses them afterwards. No byte is read or written.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{Domain, Socket, Type};

/// The maximum number of connections that wait until they are closed.
const BACKLOG: i32 = 128;

pub(crate) struct ProbePort {
    listener: Socket,
    port: u16,
}

impl ProbePort {
    /// Listens on this port of the same IP address. With port 0, the system chooses it.
    pub(crate) fn open(mut address: SocketAddr, port: u16) -> io::Result<ProbePort> {
        address.set_port(port);
        let listener = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        if address.is_ipv6() && address.ip().is_unspecified() {
            // Without IPv4, IPv6 is still useful.
            let _ = listener.set_only_v6(false);
        }
        // Connections of an earlier process must not prevent a restart.
        listener.set_reuse_address(cfg!(unix))?;
        listener.set_nonblocking(true)?;
        listener.bind(&address.into())?;
        listener.listen(BACKLOG)?;
        let bound = listener.local_addr()?.as_socket();
        let port = bound.map_or(port, |address| address.port());
        Ok(ProbePort { listener, port })
    }

    /// Closes the connections that were made, and returns the port.
    pub(super) fn clear(&self) -> u16 {
        for _ in 0..BACKLOG {
            if self.listener.accept().is_err() {
                break;
            }
        }
        self.port
    }
}

/// Connects to the port of another node, and resets the connection, so that neither machine keeps
/// any state of it.
pub(crate) fn connect(from: SocketAddr, to: SocketAddr, timeout: Duration) -> io::Result<()> {
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
    socket.set_linger(Some(Duration::ZERO))?;
    socket.bind(&from.into())?;
    socket.connect_timeout(&to.into(), timeout)
}
