//! Requests the status of a node.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use biglock::Clock;
use thiserror::Error;

use crate::authentication::{Authenticator, Keys};
use crate::codec::{self, Details, Invalid, Report, STATUS_DATAGRAM};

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
    let mut request = [0; STATUS_DATAGRAM];
    let request = codec::encode_status_request(&mut request, cluster);
    let decode = |answer: &[u8]| match keys {
        None => codec::decode_report(answer, cluster),
        Some(_) => codec::decode_authenticated_report(answer, cluster),
    };
    query((addr, cluster, timeout), keys, request, decode)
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
    let mut request = [0; STATUS_DATAGRAM];
    let request = codec::encode_details_request(&mut request, cluster);
    let decode = |answer: &[u8]| codec::decode_details(answer, cluster);
    query((addr, cluster, timeout), keys, request, decode)
}

/// As [`query_details_with_keys`], with a single request from this local address.
pub(crate) fn query_details_once(
    from: SocketAddr,
    target: Target,
    keys: Option<&Keys>,
) -> Result<Option<Details>, QueryError> {
    let (addr, cluster, _) = target;
    let mut request = [0; STATUS_DATAGRAM];
    let request = codec::encode_details_request(&mut request, cluster);
    let decode = |answer: &[u8]| codec::decode_details(answer, cluster);
    ask(from, target, 1, keys, request, decode).map_err(|source| socket_error(addr, source))?
}

/// The address, the cluster number and the timeout of a query.
type Target = (SocketAddr, u64, Duration);

fn query<T>(
    target: Target,
    keys: Option<&Keys>,
    request: &[u8],
    decode: impl Fn(&[u8]) -> Result<T, Invalid>,
) -> Result<T, QueryError> {
    let addr = target.0;
    let any: SocketAddr = match addr {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    ask(any, target, ATTEMPTS, keys, request, decode)
        .map_err(|source| socket_error(addr, source))?
}

fn socket_error(addr: SocketAddr, source: io::Error) -> QueryError {
    match source.kind() {
        ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset => QueryError::Refused { addr },
        _ => QueryError::Socket { addr, source },
    }
}

fn ask<T>(
    from: SocketAddr,
    (addr, cluster, timeout): Target,
    attempts: u32,
    keys: Option<&Keys>,
    request: &[u8],
    decode: impl Fn(&[u8]) -> Result<T, Invalid>,
) -> io::Result<Result<T, QueryError>> {
    let socket = UdpSocket::bind(from)?;
    // On a connected socket, the system accepts only datagrams from this address, and reports an
    // error if no process listens there.
    socket.connect(addr)?;

    let mut answer = [0; STATUS_DATAGRAM + 1];
    let mut seal = keys.cloned().map(Authenticator::new).transpose()?;
    let send = |datagram: &[u8], _| socket.send(datagram).map(drop);
    let clock = Clock::monotonic();
    let start = clock.now();
    for attempt in 1..=attempts {
        let until = start + timeout * attempt / attempts;
        match &mut seal {
            Some(seal) => seal.send(request, addr, send)?,
            None => send(request, addr)?,
        }
        loop {
            let left = until.since(clock.now());
            if left.is_zero() {
                break;
            }
            socket.set_read_timeout(Some(left))?;
            match socket.recv(&mut answer) {
                Ok(length) => {
                    let decoded = match &mut seal {
                        None => decode(&answer[..length]),
                        Some(seal) => match seal.open(&mut answer, length, addr, send) {
                            Ok(Some(answer)) => decode(answer),
                            // It brought a ticket, or is not from the node.
                            Ok(None) | Err(_) => continue,
                        },
                    };
                    return Ok(decoded.map_err(|why| QueryError::Unreadable { addr, why }));
                }
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) if is_timeout(&e) => break,
                Err(e) => return Err(e),
            }
        }
    }
    Ok(Err(QueryError::TimedOut {
        addr,
        cluster,
        timeout,
    }))
}

/// Systems use one of two names for a timeout.
fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}
