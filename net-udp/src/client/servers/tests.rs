//! A client's addresses, with a resolver of the test. Nothing is sent.

use std::io;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use biglock::Clock;

use super::*;
use crate::ClientError;
use crate::client::host_names::HostNames;
use crate::client::system::is_of_another_machine;
use crate::locked_state::lookups::Subject;
use crate::peers::Resolver;
use crate::socket::any_address;

fn at(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

fn v6(port: u16) -> SocketAddr {
    ([0, 0, 0, 0, 0, 0, 0, 1], port).into()
}

/// The port to which the name `moves` leads, or 0 if it is unknown.
static MOVES: AtomicU16 = AtomicU16::new(0);

fn resolve(name: &NodeAddress) -> io::Result<Vec<SocketAddr>> {
    match (name.to_string().as_str(), MOVES.load(Ordering::SeqCst)) {
        ("all:1", _) => Ok(vec![v6(3), at(1), at(2)]),
        ("moves:1", port @ 1..) => Ok(vec![at(port)]),
        ("hangs:1", _) => loop {
            std::thread::park();
        },
        _ => Err(io::Error::other("it is unknown")),
    }
}

fn servers(addresses: &[&str]) -> (Servers, HostNames) {
    let addresses = addresses.iter().map(|text| text.parse().unwrap());
    let config = ClientConfig::from_addresses(1, addresses);
    let local = any_address(false);
    let names = HostNames::new(&config, local, Box::new(Resolver::new(resolve)));
    (Servers::new(&config, local, is_of_another_machine), names)
}

fn first(
    (servers, names): &mut (Servers, HostNames),
    wait: Duration,
) -> Result<NodeId, ClientError> {
    let clock = Clock::monotonic();
    names.await_address(servers, None, &clock, clock.now() + wait)
}

const LONG: Duration = Duration::from_secs(60);

fn all(servers: &Servers) -> Vec<SocketAddr> {
    let addresses = servers.nodes().map(|id| servers.address(id).unwrap());
    addresses.collect()
}

#[test]
fn each_address_of_a_name_belongs_to_the_node_that_answers_there() {
    let mut both = servers(&["all:1"]);
    let (unknown, mut servers) = (first(&mut both, LONG).unwrap(), both.0);
    assert_eq!(all(&servers), [at(1)]);
    assert_eq!(servers.on_closed(at(1)), Some(unknown));
    assert_eq!(all(&servers), [at(2)]);
    servers.on_timeout(unknown);
    assert_eq!(all(&servers), [v6(3)]);
    servers.on_reply(NodeId(3), v6(3));
    assert_eq!(all(&servers), [v6(3), at(1)]);
    servers.on_reply(NodeId(4), v6(3));
    assert!(servers.nodes().eq([NodeId(4), unknown]));
}

#[test]
fn former_members_are_forgotten_and_configured_addresses_are_not() {
    let (mut servers, _) = servers(&["127.0.0.1:1000"]);
    servers.on_reply(NodeId(1), at(1000));
    for id in 1..200 {
        let (voter, address) = (true, Some(at(id)));
        servers.set_members(&[(NodeId(id.into()), MemberInfo { voter, address })].into());
    }
    assert_eq!(all(&servers), [at(199), at(1000)]);
}

#[test]
fn a_lookup_that_hangs_ends_with_the_timeout_and_delays_no_other_name() {
    let wait = Duration::from_millis(10);
    let error = first(&mut servers(&["hangs:1", "typo:1"]), wait).unwrap_err();
    assert!(error.to_string().contains("hangs:1"), "{error}");
    first(&mut servers(&["hangs:1", "typo:1", "all:1"]), LONG).unwrap();
    let once = Resolver::new(resolve).once(&"hangs:1".parse().unwrap(), wait);
    assert_eq!(once.unwrap_err().kind(), io::ErrorKind::TimedOut);
}

#[test]
fn a_name_is_resolved_again_and_keeps_its_address_while_that_fails() {
    let ((mut servers, mut names), clock) = (servers(&["moves:1"]), Clock::monotonic());
    let error = names.await_address(&mut servers, None, &clock, clock.now() + LONG);
    let error = error.unwrap_err().to_string();
    assert!(error.contains("cannot resolve moves:1"), "{error}");
    for (port, expected) in [(1, 1), (0, 1), (2, 2)] {
        MOVES.store(port, Ordering::SeqCst);
        // The pause between two lookups has passed.
        let subject = Subject::Host("moves:1".parse().unwrap());
        names.lookups.0.insert(subject, Default::default());
        names.look_up(&mut servers, &clock, LONG);
        assert_eq!(all(&servers), [at(expected)]);
    }
}

#[test]
fn a_link_local_member_is_on_the_link_of_the_node_that_names_it() {
    let (mut servers, _) = servers(&["[fe80::1%7]:1"]);
    let [one, two] = ["[fe80::1%7]:1", "[fe80::2%7]:1"].map(|text| text.parse().unwrap());
    servers.on_reply(NodeId(1), one);
    servers.learn(NodeId(2), "[fe80::2]:1".parse().ok());
    let global = "[2001:db8::3]:1".parse().unwrap();
    servers.learn(NodeId(3), Some(global));
    assert_eq!(all(&servers), [one, two, global]);
}

#[test]
fn the_loopback_of_another_machine_is_not_learned() {
    // Reserved for documentation, so no machine has it.
    let far = "192.0.2.1:1".parse().unwrap();
    for (source, expected) in [(far, vec![far]), (at(1), vec![at(1), at(2)])] {
        let (mut servers, _) = servers(&[&source.to_string()]);
        servers.on_reply(NodeId(1), source);
        let member = |id: u16| {
            let (voter, address) = (true, Some(at(id)));
            (NodeId(id.into()), MemberInfo { voter, address })
        };
        servers.set_members(&[1, 2].map(member).into());
        servers.on_closed(source);
        assert_eq!(all(&servers), expected);
    }
}
