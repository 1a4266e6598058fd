//! Finds out which node answers at an address.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::Clock;

use super::round_trip::UNMEASURED;
use super::status_query::{QueryError, query_status_with_keys};
use crate::authentication::Keys;
use crate::codec::Report;
use crate::peers::{NodeAddress, usable};
use crate::socket::any_address;

/// As [`query_status_with_keys`], for an address that may be a host name. It tries all IP addresses
/// of the name, and also returns the one at which a node has answered. The `timeout` includes the
/// lookup.
///
/// # Errors
/// If the name cannot be resolved, or there is no valid answer; see [`QueryError`].
pub fn find_node(
    address: &NodeAddress,
    cluster: u64,
    timeout: Duration,
    keys: Option<&Keys>,
) -> Result<(SocketAddr, Report), QueryError> {
    let clock = Clock::monotonic();
    let until = clock.now() + timeout;
    let found = address.resolve_within(timeout);
    let found = found.and_then(|found| usable(found, any_address(false)));
    let found = found.map_err(|source| QueryError::Unresolved {
        name: address.clone(),
        source,
    })?;
    let left = || until.since(clock.now());
    let query = |at, wait| query_status_with_keys(at, cluster, wait, keys);
    try_each(&found, left, query).map_err(|mut why| {
        if let QueryError::TimedOut { timeout: shown, .. } = &mut why {
            *shown = timeout;
        }
        why
    })
}

/// Queries at least one address in turn, while time is `left`. A silent one is asked again, with
/// twice the time. The error is that of the address which came closest to an answer.
fn try_each<T>(
    addresses: &[SocketAddr],
    left: impl Fn() -> Duration,
    mut query: impl FnMut(SocketAddr, Duration) -> Result<T, QueryError>,
) -> Result<(SocketAddr, T), QueryError> {
    let first_wait = UNMEASURED.min(left() / addresses.len() as u32);
    let mut open: VecDeque<_> = addresses.iter().map(|at| (*at, first_wait)).collect();
    let mut errors = Vec::new();
    while let Some((at, wait)) = open.pop_front() {
        let longest = if open.is_empty() { Duration::MAX } else { wait };
        match query(at, left().min(longest)) {
            Ok(answer) => return Ok((at, answer)),
            Err(QueryError::TimedOut { .. }) if !left().is_zero() => open.push_back((at, wait * 2)),
            Err(why) => errors.push(why),
        }
    }
    let closest = errors.into_iter().min_by_key(|why| match why {
        QueryError::Unreadable { .. } => 0,
        QueryError::TimedOut { .. } => 1,
        QueryError::Refused { .. } => 2,
        _ => 3,
    });
    Err(closest.expect("a host has an address"))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Port 1 is closed, port 2 is silent, and any other answers after that many milliseconds.
    fn find(ports: &[u16]) -> Result<u16, QueryError> {
        let at = |port: &u16| SocketAddr::from(([127, 0, 0, 1], *port));
        let left = Cell::new(Duration::from_secs(2));
        let query = |addr: SocketAddr, timeout: Duration| match addr.port() {
            1 => Err(QueryError::Refused { addr }),
            port @ 3.. if timeout.as_millis() >= port.into() => Ok(()),
            _ => {
                left.set(left.get() - timeout);
                let cluster = 1;
                Err(QueryError::TimedOut {
                    addr,
                    cluster,
                    timeout,
                })
            }
        };
        let addresses = Vec::from_iter(ports.iter().map(at));
        try_each(&addresses, || left.get(), query).map(|(at, ())| at.port())
    }

    #[test]
    fn all_addresses_are_tried_within_one_timeout() {
        assert_eq!(find(&[1, 2, 2, 3]).unwrap(), 3);
        assert_eq!(find(&[2, 350]).unwrap(), 350);
        assert_eq!(find(&[1, 2000]).unwrap(), 2000);
        assert!(matches!(find(&[1, 2, 2]), Err(QueryError::TimedOut { .. })));
        assert!(matches!(find(&[1, 1]), Err(QueryError::Refused { .. })));
    }
}
