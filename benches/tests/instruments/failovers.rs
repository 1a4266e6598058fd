//! Tests the failover benchmark: its node processes, its event history, and its UDP relay.

use std::io::ErrorKind;
use std::net::UdpSocket;
use std::time::Duration;

use biglock::Config;
use biglock_benches::failover::child::run_node;
use biglock_benches::failover::history::{Election, Event, History, Leader};
use biglock_benches::failover::relay::{Relay, Route};
use biglock_benches::failover::rounds::Rounds;
use biglock_benches::failover::scenario::{Failure, Network, Scenario};
use biglock_benches::support::hosts::check_namespaces;
use biglock_benches::support::stopwatch::Moment;

use crate::scratch;

/// The entry point of the node processes. Other tests start a node by re-executing this test binary
/// with `child_process` as the test filter. In a normal test run, no node starts here.
#[test]
fn child_process() {
    let is_child =
        std::env::args().count() == 3 && std::env::args().any(|argument| argument.starts_with('{'));
    assert_eq!(run_node(), is_child);
}

/// Runs two failovers in a cluster of three. The second can reach a majority only if the first
/// failed leader has rejoined.
fn replaces_two_leaders(failure: Failure) {
    let mut rounds = Rounds::start(&Scenario::new(failure, 3), scratch()).expect("a cluster");
    for _ in 0..2 {
        assert_eq!(rounds.fail_leader().err(), None, "{failure}");
    }
    let samples = rounds.samples();
    assert_eq!((samples.outages.len(), samples.elections.len()), (2, 2));
    assert!(
        samples
            .outages
            .iter()
            .chain(&samples.elections)
            .all(|&time| time > 0)
    );
}

#[test]
#[cfg_attr(not(unix), ignore = "needs the signals of Unix")]
fn a_leader_is_replaced_and_returns_after_each_failure_of_its_process() {
    replaces_two_leaders(Failure::Killed);
    replaces_two_leaders(Failure::Silent);
    replaces_two_leaders(Failure::Terminated);
    replaces_two_leaders(Failure::Removed);
}

#[test]
#[cfg_attr(not(unix), ignore = "needs the signals of Unix")]
fn a_dead_machine_is_replaced_and_returns_if_there_are_namespaces() {
    let start = || Rounds::start(&Scenario::new(Failure::Dead, 3), scratch());
    match check_namespaces() {
        Ok(()) => replaces_two_leaders(Failure::Dead),
        Err(why) => assert_eq!(start().err(), Some(why)),
    }
}

#[test]
fn the_outages_are_measured_with_the_default_settings() {
    let settings = |config: Config| format!("{:?}", config.validate().expect("valid settings"));
    let measured = Scenario::new(Failure::Killed, 3).config(0);
    assert_eq!(settings(measured), settings(Config::new(1, [1, 2, 3])));
}

fn follows(change: u64, term: u64, leader: u64) -> Event {
    let leader = Some(leader);
    Event::Leadership {
        change,
        term,
        leader,
    }
}

#[test]
fn an_election_ends_when_a_majority_without_the_failed_node_knows_the_leader() {
    let (mut history, failed) = (History::new(5), Leader { term: 1, node: 4 });
    // Two candidates split the vote in term 2. Term 3 has a single candidate, which loses. Term 4
    // has two candidates, and one of them wins. So only term 2 counts as a split vote.
    for (node, term, vote) in [
        (0, 2, 1),
        (1, 2, 2),
        (0, 3, 1),
        (1, 3, 1),
        (0, 4, 1),
        (1, 4, 2),
    ] {
        let voted_for = Some(vote);
        history.add(node, Event::Durable { term, voted_for }, Moment(0));
    }
    for (node, at) in [(0, 10), (4, 11), (1, 12)] {
        history.add(node, follows(2, 4, 1), Moment(at));
    }
    assert_eq!(history.election(failed), None);
    history.add(2, follows(2, 4, 1), Moment(13));
    assert_eq!(history.leader(Some(failed)), None);
    history.add(3, follows(2, 4, 1), Moment(14));
    // An older event arrives out of order, and must not replace the node's newer leader.
    history.add(3, follows(1, 1, 5), Moment(15));

    let election = Election {
        known: Moment(13),
        split_votes: 1,
    };
    assert_eq!(history.election(failed), Some(election));
    let successor = Some(Leader { term: 4, node: 0 });
    assert_eq!(history.leader(None), successor);
    history.restart(4);
    assert_eq!(history.leader(None), None);
    assert_eq!(history.leader(Some(failed)), successor);
}

fn socket() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    socket
        .set_read_timeout(Some(Duration::from_secs(60)))
        .expect("a timeout");
    socket
}

/// A node behind a relay, and a client that is connected to its public address.
fn relayed(network: Network) -> (UdpSocket, Relay, UdpSocket) {
    let (node, client) = (socket(), socket());
    let address = |socket: &UdpSocket| socket.local_addr().expect("an address");
    let (listen, public) = (address(&node), address(&socket()));
    client.connect(public).expect("an address on loopback");
    (
        node,
        Relay::start(network, vec![Route { listen, public }]),
        client,
    )
}

#[test]
#[cfg_attr(windows, ignore = "Windows reports a closed port as a reset")]
fn the_relay_carries_replies_and_refuses_datagrams_for_a_closed_port() {
    let (node, relay, client) = relayed(Network::default());
    let (port, mut byte) = (relay.open(0), [0]);
    client.send(&[1]).expect("a request");
    let (_, proxy) = node.recv_from(&mut byte).expect("the request");
    node.send_to(&[byte[0] + 1], proxy).expect("a reply");
    client.recv(&mut byte).expect("the reply");
    assert_eq!(byte, [2]);

    drop(port);
    // Retry until the port is really closed. A child process that another test is spawning can
    // briefly hold an inherited copy of the socket.
    client
        .set_read_timeout(Some(Duration::from_millis(100)))
        .expect("a timeout");
    let mut ask = || client.send(&[1]).and_then(|_| client.recv(&mut byte));
    assert!((0..600).any(|_| ask().is_err_and(|why| why.kind() == ErrorKind::ConnectionRefused)));
}

#[test]
fn the_relay_loses_and_reorders_datagrams() {
    let (node, relay, client) = relayed(Network {
        round_trip: Duration::ZERO,
        jitter: Duration::from_millis(50),
        loss: 0.5,
    });
    let _port = relay.open(0);
    for number in 0..200 {
        client.send(&[number]).expect("a datagram");
    }
    let (mut arrived, mut byte) = (Vec::new(), [0]);
    while node.recv(&mut byte).is_ok() {
        arrived.push(byte[0]);
        if arrived.len() == 50 {
            node.set_read_timeout(Some(Duration::from_millis(100)))
                .expect("a timeout");
        }
    }
    // About 100 of the 200 datagrams should arrive. The margin of 50 is seven standard deviations.
    assert!((50..150).contains(&arrived.len()), "{}", arrived.len());
    assert!(!arrived.is_sorted());
}

#[test]
fn the_relay_carries_no_more_than_an_ethernet_frame() {
    let (node, relay, client) = relayed(Network::default());
    let (_port, mut bytes) = (relay.open(0), [0; 1473]);
    client.send(&bytes).expect("a datagram");
    client.send(&bytes[1..]).expect("a datagram");
    assert_eq!(node.recv(&mut bytes).expect("the second one"), 1472);
}
