//! Requests the status of a node.

use std::io;
use std::io::ErrorKind::{ConnectionRefused, ConnectionReset, Interrupted};
use std::net::SocketAddr;
use std::time::Duration;

use thiserror::Error;

use super::socket::ClientSocket;
use crate::authentication::Keys;
use crate::codec::{self, Details, Invalid, Report, STATUS_DATAGRAM};
use crate::peers::NodeAddress;
use crate::socket::{any_address, is_timeout};

/// Why a status request failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum QueryError {
    /// The system provided no socket, or sending failed.
    #[error("cannot query {addr}: {source}")]
    Socket {
        /// The queried address.
        addr: SocketAddr,
        /// The error of the system.
        source: io::Error,
    },
    /// No process listens on this address.
    #[error("no process listens on {addr}: check that the node runs and that this is its address")]
    Refused {
        /// The queried address.
        addr: SocketAddr,
    },
    /// There was no answer in time.
    #[error(
        "no answer from {addr} within {timeout:?}: check that the node runs, that it belongs to \
         cluster {cluster} and has the same keys, and that no firewall blocks UDP"
    )]
    TimedOut {
        /// The queried address.
        addr: SocketAddr,
        /// The cluster number in the request.
        cluster: u64,
        /// The timeout.
        timeout: Duration,
    },
    /// The answer is invalid.
    #[error(
        "the answer from {addr} is invalid ({why}): check that the node runs the same version of \
         Biglock"
    )]
    Unreadable {
        /// The queried address.
        addr: SocketAddr,
        /// Why the answer is invalid.
        why: Invalid,
    },
    /// This machine found no IP address for a host name. Nothing was sent.
    #[error("cannot resolve {name}: check the name and the resolver of this machine: {source}")]
    Unresolved {
        /// The host name.
        name: NodeAddress,
        /// The error of the resolver; [`io::ErrorKind::TimedOut`] if it took too long.
        source: io::Error,
    },
}

/// The number of requests that are sent, since each may be lost.
const ATTEMPTS: u32 = 4;

/// Requests the status of the node at `addr`, and waits up to `timeout` for the answer. Repeats the
/// request a few times, because datagrams may be lost. A node answers even after its disk has
/// failed, as long as its process runs. Its receiver thread sends the answer, so there is none
/// while that thread waits for the disk or after it has panicked.
///
/// # Errors
/// If there is no valid answer; see [`QueryError`].
pub fn query_status(
    addr: SocketAddr,
    cluster: u64,
    timeout: Duration,
) -> Result<Report, QueryError> {
    query_status_with_keys(addr, cluster, timeout, None)
}

/// As [`query_status`], for a node with [keys](crate::UdpConfig::keys).
///
/// # Errors
/// If there is no valid answer; see [`QueryError`].
pub fn query_status_with_keys(
    addr: SocketAddr,
    cluster: u64,
    timeout: Duration,
    keys: Option<&Keys>,
) -> Result<Report, QueryError> {
    let buffer = &mut [0; STATUS_DATAGRAM];
    let request = codec::encode_status_request(buffer, cluster);
    let decode = match keys {
        None => codec::decode_report,
        Some(_) => codec::decode_authenticated_report,
    };
    Query::new(addr, cluster, timeout, keys).run(request, decode)
}

/// Requests the details of a node's status, like [`query_status`]. Returns `None` if the node is of
/// an earlier release, which has none.
///
/// # Errors
/// If there is no valid answer; see [`QueryError`].
pub fn query_details(
    addr: SocketAddr,
    cluster: u64,
    timeout: Duration,
) -> Result<Option<Details>, QueryError> {
    query_details_with_keys(addr, cluster, timeout, None)
}

/// As [`query_details`], for a node with [keys](crate::UdpConfig::keys).
///
/// # Errors
/// If there is no valid answer; see [`QueryError`].
pub fn query_details_with_keys(
    addr: SocketAddr,
    cluster: u64,
    timeout: Duration,
    keys: Option<&Keys>,
) -> Result<Option<Details>, QueryError> {
    Query::new(addr, cluster, timeout, keys).details()
}

/// A query of one node, with a socket of its own.
pub(crate) struct Query<'a> {
    from: SocketAddr,
    addr: SocketAddr,
    cluster: u64,
    timeout: Duration,
    keys: Option<&'a Keys>,
    attempts: u32,
}

impl<'a> Query<'a> {
    pub(crate) fn new(
        addr: SocketAddr,
        cluster: u64,
        timeout: Duration,
        keys: Option<&'a Keys>,
    ) -> Self {
        Query {
            from: any_address(addr.is_ipv4()),
            addr,
            cluster,
            timeout,
            keys,
            attempts: ATTEMPTS,
        }
    }

    /// Sends a single request, from this local address.
    pub(crate) fn once_from(mut self, from: SocketAddr) -> Self {
        (self.from, self.attempts) = (from, 1);
        self
    }

    pub(crate) fn details(&self) -> Result<Option<Details>, QueryError> {
        let buffer = &mut [0; STATUS_DATAGRAM];
        let request = codec::encode_disk_request(buffer, self.cluster);
        self.run(request, codec::decode_details)
    }

    /// The TCP port on which the node can be probed, if it has one.
    pub(crate) fn probe_port(&self) -> Result<Option<u16>, QueryError> {
        let buffer = &mut [0; STATUS_DATAGRAM];
        let request = codec::probe_port::encode_request(buffer, self.cluster);
        self.run(request, codec::probe_port::decode_answer)
    }

    fn run<T>(&self, request: &[u8], decode: Decode<T>) -> Result<T, QueryError> {
        let (addr, cluster, timeout) = (self.addr, self.cluster, self.timeout);
        let answer = self.ask(request).map_err(|source| match source.kind() {
            ConnectionRefused | ConnectionReset => QueryError::Refused { addr },
            _ => QueryError::Socket { addr, source },
        })?;
        let answer = answer.ok_or(QueryError::TimedOut {
            addr,
            cluster,
            timeout,
        })?;
        decode(&answer, cluster).map_err(|why| QueryError::Unreadable { addr, why })
    }

    /// Repeats the request until a datagram of the node arrives. `None` after the timeout.
    fn ask(&self, request: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let mut socket = ClientSocket::bind(self.from, self.keys)?;
        socket.connect(self.addr)?;
        let (start, mut buffer) = (socket.clock.now(), [0; STATUS_DATAGRAM + 1]);
        for attempt in 1..=self.attempts {
            let until = start + self.timeout * attempt / self.attempts;
            socket.send(request, self.addr)?;
            while let left = until.since(socket.clock.now())
                && !left.is_zero()
            {
                socket.plain.udp.set_read_timeout(Some(left))?;
                let length = match socket.plain.udp.recv(&mut buffer) {
                    Err(error) if error.kind() == Interrupted => continue,
                    Err(error) if is_timeout(&error) => break,
                    received => received?,
                };
                // Otherwise it brought a ticket, or is not from the node.
                if let Ok(Some(answer)) = socket.open(&mut buffer, length, self.addr) {
                    return Ok(Some(answer.to_vec()));
                }
            }
        }
        Ok(None)
    }
}

/// Decodes an answer of a cluster.
type Decode<T> = fn(&[u8], u64) -> Result<T, Invalid>;
