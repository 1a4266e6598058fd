//! How a client finds a node that serves it.

use biglock::NodeId;
use biglock_site::Scenario;
use biglock_udp::codec::AnyAsk;

use super::{ALL, TIMEOUT};
use crate::ms;
use crate::testbed::{FOREVER, State, Testbed, address, listing};

/// The only configured node is also the only one that has ever answered.
#[test]
fn a_client_learns_the_members_without_a_failure() {
    let mut bed = Testbed::of(ALL, 2, listing(&[1], TIMEOUT));
    // A read needs no redirection. A later one receives the list.
    (0..3).for_each(|_| drop(bed.read().unwrap()));
    bed.set_state(&[1], State::Killed);
    bed.call().unwrap();
}

/// With keys, a list that waits in the socket until a much later call has expired by then.
#[test]
fn after_a_pause_a_client_asks_for_the_members_before_its_request() {
    let mut bed = Testbed::of(&[1], 1, listing(&[1], TIMEOUT));
    bed.node(1).script = crate::testbed::requests::lists(Vec::new(), 1, FOREVER);
    bed.read().unwrap();
    bed.pass(ms(1100));
    bed.requests.seen.clear();
    bed.read().unwrap();
    assert_eq!(bed.requests.seen[0].content.ask, AnyAsk::Members);
}

/// Each call ends before the client would try another address.
#[test]
fn short_calls_leave_a_silent_address_and_a_hung_node() {
    let mut config = listing(&[], ms(50));
    config.servers.insert(NodeId(1), address(9));
    config.hosts.insert(NodeId(1), address(1).into());
    let silent = Testbed::of(&[1], 1, config);
    let mut hung = Testbed::of(ALL, 1, listing(ALL, ms(90)));
    hung.set_work(&[1], FOREVER);
    for mut bed in [silent, hung] {
        assert!((0..3).any(|_| bed.read().is_ok()));
    }
}

/// A former member still runs after a recovery, and the new cluster starts later.
#[test]
fn a_node_without_a_leader_binds_no_client() {
    let mut bed = Testbed::of(ALL, 2, listing(&[1], ms(300)));
    bed.end_term(ALL);
    bed.call().unwrap_err();
    bed.add_cluster(&[1], 1, |_| ());
    bed.call().unwrap();
}
