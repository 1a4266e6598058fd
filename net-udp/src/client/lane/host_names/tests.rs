//! Lookups on real threads, with a fake DNS.

use std::sync::atomic::{AtomicU16, Ordering};

use biglock::Clock;

use super::*;
use crate::client::lane::system::{ClientSystem, is_of_another_machine};
use crate::peers::NodeAddress;
use crate::socket::any_address;

const LONG: Duration = Duration::from_secs(60);

/// The port to which the name `moves` leads, or 0 if it is unknown.
static MOVES: AtomicU16 = AtomicU16::new(0);

fn at(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

fn resolve(name: &NodeAddress) -> io::Result<Vec<SocketAddr>> {
    match (name.to_string().as_str(), MOVES.load(Ordering::SeqCst)) {
        ("all:1", _) => Ok(vec!["[::1]:3".parse().unwrap(), at(1), at(2)]),
        ("moves:1", port @ 1..) => Ok(vec![at(port)]),
        ("hangs:1", _) => loop {
            std::thread::park();
        },
        _ => Err(io::Error::other("it is unknown")),
    }
}

fn client(addresses: &[&str], clock: Clock) -> Shared {
    let addresses = addresses.iter().map(|text| text.parse().unwrap());
    let config = ClientConfig::from_addresses(1, addresses);
    let system = ClientSystem {
        lookups: Box::new(Resolver::new(resolve)),
        clock,
        ..ClientSystem::real(config.clone())
    };
    Shared::new(config, system).unwrap()
}

fn lane(shared: &Shared) -> (HostNames, Servers) {
    let (config, local) = (&shared.config, any_address(false));
    let servers = Servers::new(config, local, is_of_another_machine);
    (HostNames::new(config, local), servers)
}

/// The address at which a new lane would begin.
fn first_address(shared: &Shared, wait: Duration) -> Result<SocketAddr, ClientError> {
    let ((mut names, mut servers), until) = (lane(shared), shared.system.clock.now() + wait);
    let id = names.await_address(shared, &mut Outside::caller(), &mut servers, None, until)?;
    Ok(servers.address(id).unwrap())
}

#[test]
fn a_lookup_that_hangs_ends_with_the_timeout_and_delays_no_other_name() {
    let (wait, clock) = (Duration::from_millis(10), Clock::monotonic);
    let error = first_address(&client(&["hangs:1", "typo:1"], clock()), wait).unwrap_err();
    assert!(error.to_string().contains("hangs:1"), "{error}");
    let found = first_address(&client(&["hangs:1", "typo:1", "all:1"], clock()), LONG);
    assert_eq!(found.unwrap(), at(1), "IPv4 comes first");
    let once = Resolver::new(resolve).once(&"hangs:1".parse().unwrap(), wait);
    assert_eq!(once.unwrap_err().kind(), io::ErrorKind::TimedOut);
}

#[test]
fn a_name_is_resolved_again_and_keeps_its_address_for_all_lanes_while_that_fails() {
    let (shared, outside) = (
        &client(&["moves:1"], Clock::manual()),
        &mut Outside::caller(),
    );
    let error = first_address(shared, LONG).unwrap_err().to_string();
    assert!(error.contains("cannot resolve moves:1"), "{error}");
    let (mut names, mut servers) = lane(shared);
    names.look_up(shared, outside, &mut servers, Duration::ZERO);
    for (port, expected) in [(1, 1), (0, 1), (2, 2)] {
        MOVES.store(port, Ordering::SeqCst);
        (shared.monitor).tick(outside, shared.system.clock.now() + LONG);
        names.look_up(shared, outside, &mut servers, LONG);
        assert_eq!(first_address(shared, LONG).unwrap(), at(expected));
    }
}
