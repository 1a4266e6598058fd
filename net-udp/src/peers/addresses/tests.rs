use biglock::raft::Change;

use super::*;

fn at(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

#[test]
fn addresses_in_the_log_precede_configured_ones_which_precede_source_addresses() {
    let mut addresses = Addresses::new(
        NodeId(1),
        BTreeMap::from([(NodeId(2), at(2))]),
        BTreeMap::new(),
    );
    for id in 2..=4 {
        addresses.received_from(NodeId(id), at(100));
    }
    assert_eq!(
        [2, 3].map(|id| addresses.find(NodeId(id))),
        [Some(at(2)), Some(at(100))]
    );

    let mut members = Members::voting([NodeId(1)]);
    for (id, port) in [(2, 20), (3, 30)] {
        let (id, address) = (NodeId(id), at(port).to_string());
        members = members.with(&Change::AddLearner { id, address }).unwrap();
    }
    addresses.set_members(&members);
    assert_eq!(
        [2, 3].map(|id| addresses.find(NodeId(id))),
        [Some(at(20)), Some(at(30))]
    );
    addresses.received_from(NodeId(3), at(101));
    assert_eq!(
        [3, 4].map(|id| addresses.find(NodeId(id))),
        [Some(at(30)), Some(at(100))]
    );
    assert_eq!(addresses.members(), &members);
}

/// The initial members 1 to 3, of which node 2 has moved to this port unless it is 0.
fn initial_members(port: u16) -> Members {
    let initial_members = Members::voting([1, 2, 3].map(NodeId));
    let (id, address) = (NodeId(2), at(port).to_string());
    match port {
        0 => initial_members,
        _ => initial_members.with_address(id, &address).unwrap(),
    }
}

/// The addresses to which this number of messages to node 2 would be sent, without repetitions.
fn tried(addresses: &mut Addresses, messages: u32) -> Vec<SocketAddr> {
    let all = (0..messages).map(|_| addresses.find(NodeId(2)).unwrap());
    let mut all: Vec<SocketAddr> = all.collect();
    all.dedup();
    all
}

/// The node still listens at its former address when its move is written to the log.
#[test]
fn a_node_that_moves_is_reached_at_both_addresses() {
    let two = NodeId(2);
    let mut addresses = Addresses::new(NodeId(1), BTreeMap::from([(two, at(2))]), BTreeMap::new());
    addresses.set_members(&initial_members(0));
    addresses.received_from(two, at(2));
    assert_eq!(tried(&mut addresses, 1000), [at(2)]);
    addresses.set_members(&initial_members(20));
    assert_eq!(addresses.listed(two), Some(at(20)));
    assert_eq!(addresses.unused_in_log(two), Some(at(20)));
    for _ in 0..10 {
        assert_eq!(tried(&mut addresses, MAX_UNANSWERED), [at(2)]);
        addresses.received_from(two, at(2));
    }
    // It stops, and starts at the new address. Either node may send first.
    assert_eq!(tried(&mut addresses, 2 * MAX_UNANSWERED), [at(2), at(20)]);
    addresses.received_from(two, at(2));
    addresses.received_from(two, at(20));
    // The old machine starts again, while the new one is silent.
    addresses.received_from(two, at(2));
    assert_eq!(tried(&mut addresses, 4 * MAX_UNANSWERED), [at(20)]);
    assert!(addresses.is_retired(two, at(2)) && !addresses.is_retired(two, at(20)));
    // It moves once more.
    addresses.set_members(&initial_members(21));
    assert_eq!(tried(&mut addresses, 1), [at(20)]);
    let all = tried(&mut addresses, 4 * MAX_UNANSWERED);
    assert_eq!(all, [at(20), at(21), at(2), at(20)]);
}

/// The configuration of the others may be older than the log, or newer.
#[test]
fn the_address_from_which_a_node_sends_is_used() {
    let two = NodeId(2);
    let mut addresses = Addresses::new(NodeId(1), BTreeMap::from([(two, at(2))]), BTreeMap::new());
    addresses.set_members(&initial_members(20));
    assert_eq!(
        tried(&mut addresses, 1),
        [at(20)],
        "after a restart of this node"
    );
    addresses.received_from(two, at(2));
    assert_eq!(tried(&mut addresses, MAX_UNANSWERED), [at(2)]);
    // From an unknown address, it confirms the one in use.
    addresses.received_from(two, at(99));
    assert_eq!(tried(&mut addresses, MAX_UNANSWERED), [at(2)]);
    // A successor under the same number is at the address with which it was added.
    addresses.set_members(&Members::voting([1, 3].map(NodeId)));
    addresses.set_members(&initial_members(22));
    assert_eq!(tried(&mut addresses, 1), [at(22)]);
}

#[test]
fn a_configured_address_is_retired_only_while_the_member_answers_at_the_logged_one() {
    let two = NodeId(2);
    let mut addresses = Addresses::new(NodeId(1), [(two, at(2))].into(), BTreeMap::new());
    addresses.set_members(&initial_members(20));
    addresses.received_from(two, at(20));
    addresses.received_from(two, at(2));
    assert_eq!(tried(&mut addresses, MAX_UNANSWERED), [at(20)]);
    assert!(addresses.is_retired(two, at(2)));
    assert_eq!(tried(&mut addresses, 1), [at(2)]);
    assert!(!addresses.is_retired(two, at(2)));
}

#[test]
fn a_former_address_is_used_again_if_the_logged_name_resolves_to_it() {
    let (two, name) = (NodeId(2), "node:1".parse::<NodeAddress>().unwrap());
    let mut addresses = Addresses::new(NodeId(1), [(two, at(2))].into(), BTreeMap::new());
    addresses.set_members(&initial_members(0));
    addresses.set_members(&initial_members(0).with_address(two, "node:1").unwrap());
    addresses.set_host(&name, &[at(20)]);
    addresses.received_from(two, at(20));
    assert!(addresses.is_retired(two, at(2)));
    addresses.set_host(&name, &[at(2)]);
    assert_eq!(addresses.received_from(two, at(2)), Some(true));
}

#[test]
fn all_addresses_of_a_host_name_are_tried() {
    let (two, name) = (NodeId(2), "node:1".parse::<NodeAddress>().unwrap());
    let mut addresses = Addresses::new(NodeId(1), [].into(), [(two, name.clone())].into());
    assert!(addresses.set_host(&name, &[at(1), at(2), at(3)]));
    assert_eq!(tried(&mut addresses, 10), [at(1), at(2), at(3), at(1)]);
    addresses.received_from(two, at(2));
    assert!(!addresses.set_host(&name, &[at(3), at(1), at(2)]));
    assert!(addresses.set_host(&name, &[at(4), at(2)]));
    assert_eq!(tried(&mut addresses, MAX_UNANSWERED), [at(2)]);
    assert_eq!(tried(&mut addresses, 1), [at(4)]);
}

#[test]
fn an_address_that_cannot_be_valid_is_refused() {
    let mut addresses = Addresses::new(
        NodeId(1),
        BTreeMap::from([(NodeId(2), at(2))]),
        BTreeMap::new(),
    );
    addresses.set_members(&initial_members(20));
    let check = |id, address: &str| addresses.check(NodeId(id), address, at(1));
    for (id, address) in [
        (4, "127.0.0.1:4"),
        (4, "a.b:1"),
        (2, ""),
        (2, "127.0.0.1:20"),
    ] {
        assert_eq!(check(id, address), Ok(()));
    }
    for (id, address, why) in [
        (4, "", "the address of node 4 is missing"),
        (4, "127.0.0.1", "has no port"),
        (4, "0.0.0.0:4", "cannot send to 0.0.0.0:4"),
        (4, "127.0.0.1:0", "cannot send to 127.0.0.1:0"),
        (4, "127.0.0.1:20", "node 2 has the address 127.0.0.1:20"),
        (4, "127.0.0.1:1", "node 1 has the address 127.0.0.1:1"),
    ] {
        let error = check(id, address).unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn a_refused_swap_names_a_detour_that_is_accepted() {
    let (two, three) = (NodeId(2), NodeId(3));
    let peers = BTreeMap::from([(two, at(2)), (three, at(3))]);
    let mut addresses = Addresses::new(NodeId(1), peers, BTreeMap::new());
    let mut members = initial_members(0);
    addresses.set_members(&members);
    let refusal = |id| addresses.check(id, "127.0.0.1:2", at(1)).unwrap_err();
    assert!(refusal(three).ends_with("first move node 2 to an unused address"));
    // A node that is being added has no address to swap.
    assert!(refusal(NodeId(4)).ends_with("correct it"));
    for (id, port) in [(two, 9), (three, 2), (two, 3)] {
        let address = at(port).to_string();
        assert_eq!(addresses.check(id, &address, at(1)), Ok(()));
        members = members.with_address(id, &address).unwrap();
        addresses.set_members(&members);
    }
}

#[test]
fn the_number_of_source_addresses_is_limited_and_the_latest_are_kept() {
    let mut addresses = Addresses::new(NodeId(1), BTreeMap::new(), BTreeMap::new());
    for id in 2..1000 {
        addresses.received_from(NodeId(id), at(7));
        // This node sends all the time, each time from another address.
        addresses.received_from(NodeId(1000), at(id as u16));
    }
    assert_eq!(addresses.sources.len(), MAX_SOURCES);
    assert_eq!(addresses.find(NodeId(1000)), Some(at(999)));
    assert_eq!(addresses.find(NodeId(999)), Some(at(7)));
    assert_eq!(addresses.find(NodeId(2)), None);
}

#[test]
fn this_node_is_known_by_its_listed_address() {
    let ip = |text: &str| text.parse::<SocketAddr>().unwrap();
    let (inner, outer) = (ip("10.0.0.1:7"), ip("192.0.2.1:8"));
    let listed_as = |entry: &str| {
        let hosts = [(NodeId(2), entry.parse().unwrap())].into();
        Addresses::new(NodeId(2), BTreeMap::new(), hosts)
    };
    assert_eq!(listed_as("192.0.2.1:8").own(Some(inner)), Some(outer));
    for useless in ["0.0.0.0:7", "192.0.2.1:0", "127.0.0.1:7"] {
        assert_eq!(listed_as(useless).own(Some(inner)), Some(inner));
    }

    let (mut addresses, name) = (listed_as("node:8"), "node:8".parse().unwrap());
    assert_eq!(addresses.own(Some(inner)), Some(inner));
    assert!(addresses.names_to_resolve().contains(&name) && addresses.others().is_empty());
    for (found, expected) in [
        (&[outer][..], outer),
        (&[outer, inner], inner),
        (&[ip("127.0.1.1:8")], inner),
    ] {
        addresses.set_host(&name, found);
        assert_eq!(addresses.own(Some(inner)), Some(expected));
    }
    addresses.set_members(&initial_members(20));
    assert_eq!(addresses.own(Some(at(2))), Some(at(20)));
}

/// Port 99 stands for the source of a reply from behind a NAT.
#[test]
fn a_reply_is_unlisted_only_if_the_log_has_another_address() {
    let configured = BTreeMap::from([(NodeId(2), at(2))]);
    let mut addresses = Addresses::new(NodeId(1), configured, BTreeMap::new());
    let unlisted = |it: &Addresses| [2, 20, 99].map(|port| it.is_unlisted(NodeId(2), at(port)));
    addresses.set_members(&initial_members(0));
    assert_eq!(unlisted(&addresses), [false; 3]);
    addresses.set_members(&initial_members(20));
    assert_eq!(unlisted(&addresses), [true, false, true]);
    addresses.received_from(NodeId(2), at(20));
    assert_eq!(unlisted(&addresses), [true, false, false]);
}
