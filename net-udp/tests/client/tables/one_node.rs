//! A request for one node reaches that node at its configured address, with or without a node ID.

use biglock::{NodeId, Time};
use biglock_udp::{ClientConfig, ClientError};

use super::network::{Network, Nodes, address, listing};
use super::node::{NO_ADDRESS, Node, State};
use super::{Call, check_cells, ms};

/// So many that a backup has no time to wait for each follower in turn.
const IDS: [u64; 7] = [1, 2, 3, 4, 5, 6, 7];

/// The nodes know each other at the hosts `PRIVATE + id`, which the client cannot reach.
const PRIVATE: u64 = 50;

/// How the client's configuration lists node 2.
#[derive(Clone, Copy, Debug)]
enum Listed {
    WithId,
    WithoutId,
    /// Only node 1 has an ID.
    Mixed,
    ByHostName,
    /// Without an ID, after an address that never replies.
    AfterSilent,
    /// With the ID of node 3.
    Swapped,
    /// With its ID at its private address, and without an ID at its published one.
    Twice,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Situation {
    PublishedPorts,
    /// The client has already learned the private addresses.
    PublishedPortsAfterRead,
    NoMajority,
    /// The member list has no usable address for node 2, and arrives before that node's replies.
    NoAddress,
}

impl Listed {
    fn config(self) -> ClientConfig {
        let (with_ids, without): (&[u64], &[u64]) = match self {
            Listed::WithId => (&[1, 2, 3], &[]),
            Listed::WithoutId | Listed::Twice => (&[], &[1, 2, 3]),
            Listed::Mixed => (&[1], &[3, 2]),
            Listed::ByHostName => (&[], &[1]),
            Listed::AfterSilent => (&[], &[PRIVATE + 3, 1, 2]),
            Listed::Swapped => (&[1], &[]),
        };
        let mut config = listing(with_ids, ms(10_000));
        config.addresses = without.iter().map(|host| address(*host).into()).collect();
        match self {
            Listed::ByHostName => config.addresses.push("two.example:1".parse().unwrap()),
            Listed::Swapped => drop(config.servers.insert(NodeId(3), address(2))),
            Listed::Twice => drop(config.servers.insert(NodeId(2), address(PRIVATE + 2))),
            _ => {}
        }
        config
    }
}

impl Situation {
    /// Node 1 leads, if any node does.
    fn nodes(self) -> Nodes {
        let mut nodes = Node::cluster(&IDS, 5, 1);
        for (id, node) in &mut nodes {
            node.members = IDS.map(|id| (id, PRIVATE + id)).into();
            node.leader = (self != Situation::NoMajority).then_some((1, PRIVATE + 1));
            if self == Situation::NoAddress {
                node.members[1].1 = NO_ADDRESS;
                node.stalls_until = Time::from_millis(if *id == 2 { 50 } else { 0 });
            }
        }
        for (id, mut node) in Node::cluster(&IDS, 5, 1) {
            node.state = State::Hidden;
            nodes.insert(PRIVATE + id, node);
        }
        nodes
    }
}

fn cells(situations: &[Situation]) -> Vec<(Listed, Situation)> {
    use Listed::*;
    let lists = [
        WithId,
        WithoutId,
        Mixed,
        ByHostName,
        AfterSilent,
        Swapped,
        Twice,
    ];
    let row = |situation: &Situation| lists.map(|listed| (listed, *situation));
    situations.iter().flat_map(row).collect()
}

#[test]
fn a_snapshot_finds_its_node_among_the_configured_addresses() {
    use Situation::*;
    let cells = cells(&[
        PublishedPorts,
        PublishedPortsAfterRead,
        NoMajority,
        NoAddress,
    ]);
    check_cells(&cells, |&(listed, situation)| {
        let (_, client) = Network::with_client(situation.nodes(), listed.config());
        if situation == PublishedPortsAfterRead {
            client.read("a").and_then(|_| client.members()).unwrap();
        }
        client.snapshot(2).map(drop).map_err(|why| why.to_string())
    });
}

#[test]
fn a_backup_comes_from_a_follower_through_its_published_port() {
    let cells = cells(&[Situation::PublishedPorts]);
    check_cells(&cells, |&(listed, situation)| {
        let (_, client) = Network::with_client(situation.nodes(), listed.config());
        let backup = client.backup(ms(0)).map_err(|why| why.to_string())?;
        match backup.node() {
            NodeId(1) => Err("the leader sends it".into()),
            _ => Ok(()),
        }
    });
}

#[test]
fn all_other_calls_work_through_published_ports() {
    for call in Call::ALL {
        let cells = cells(&[Situation::PublishedPorts]);
        check_cells(&cells, |&(listed, situation)| {
            let (_, client) = Network::with_client(situation.nodes(), listed.config());
            let result = call.make(&client, 3000);
            result.map_err(|why| format!("{call:?}: {why}"))
        });
    }
}

/// The silent address might belong to that node, but the error is more useful than a timeout.
#[test]
fn a_silent_address_does_not_hide_why_a_node_cannot_be_found() {
    let mut config = listing(&[], ms(10_000));
    config.addresses = vec![address(PRIVATE + 3).into(), address(1).into()];
    let (_, client) = Network::with_client(Situation::NoAddress.nodes(), config);
    let error = client.snapshot(9).unwrap_err();
    assert!(matches!(error, ClientError::NotAMember { .. }), "{error}");
    let error = client.snapshot(2).unwrap_err();
    assert!(matches!(error, ClientError::UnknownServer(_)), "{error}");
}

#[test]
fn a_faster_cluster_at_a_later_address_does_not_take_the_snapshot() {
    const STALE: u64 = 12;
    for (first, has_id) in [(1, false), (1, true), (3, false), (3, true)] {
        let mut nodes = Node::cluster(&[1, 2, 3], 5, 1);
        nodes.get_mut(&first).unwrap().stalls_until = Time::from_millis(5);
        nodes.insert(STALE, Node::new((2, STALE), 6, (2, STALE)));
        let mut config = listing(&[first][..usize::from(has_id)], ms(10_000));
        let without_ids = &[first, STALE][usize::from(has_id)..];
        config.addresses = Vec::from_iter(without_ids.iter().map(|host| address(*host).into()));
        let (network, client) = Network::with_client(nodes, config);
        let error = client.snapshot(2).unwrap_err();
        assert!(
            matches!(error, ClientError::SeveralClusters { .. }),
            "{error}"
        );
        let is_untouched = network.site().nodes[&STALE].first_admitted.is_none();
        assert!(is_untouched, "{first}, {has_id}");
    }
}

/// Node 1 is down, and node 3's address belongs to another cluster, which has the lowest address
/// and answers first.
#[test]
fn a_dead_node_does_not_bind_the_client_to_a_faster_cluster_at_a_later_address() {
    const STALE: u64 = 2;
    const OWN: u64 = 12;
    let mut cells = Vec::new();
    for dead in [State::Killed, State::Silent] {
        for has_ids in [true, false] {
            for earlier in [None, Some(State::Killed), Some(State::Silent)] {
                for (delay_ms, timeout_ms) in [(1, 700), (30, 700), (1, 10_000), (30, 10_000)] {
                    cells.push((dead, has_ids, earlier, delay_ms, timeout_ms));
                }
            }
        }
    }
    check_cells(&cells, |&(dead, has_ids, earlier, delay_ms, timeout_ms)| {
        let mut nodes = Node::cluster(&[1, 11, OWN], 5, OWN);
        nodes.get_mut(&1).unwrap().state = dead;
        nodes.get_mut(&11).unwrap().state = earlier.unwrap_or(State::Killed);
        nodes.get_mut(&OWN).unwrap().uplink.delay = ms(delay_ms);
        nodes.insert(STALE, Node::new((13, STALE), 6, (13, STALE)));
        let mut config = listing(&[1], ms(timeout_ms));
        let others = earlier.map(|_| (11, 11)).into_iter();
        for (id, host) in others.chain([(OWN, OWN), (13, STALE)]) {
            if has_ids {
                config.servers.insert(NodeId(id), address(host));
            } else {
                config.addresses.push(address(host).into());
            }
        }
        let (network, client) = Network::with_client(nodes, config);
        client.snapshot(1).unwrap_err();
        let later = client.snapshot(OWN).and_then(|_| client.call("a"));
        if network.site().nodes[&STALE].first_admitted.is_some() {
            return Err("the other cluster has served a call".into());
        }
        match later {
            Err(ClientError::SeveralClusters { .. }) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

/// An address that has answered, or whose port is closed, does not delay the next one.
#[test]
fn a_short_timeout_suffices_to_find_a_node_at_the_last_address() {
    let mut cells = Vec::new();
    for situation in [Situation::PublishedPorts, Situation::NoMajority] {
        cells.extend([State::Runs, State::Killed].map(|others| (situation, others)));
    }
    check_cells(&cells, |&(situation, others)| {
        let (mut nodes, hosts) = (situation.nodes(), [3, 4, 5, 6, 7]);
        for host in hosts {
            nodes.get_mut(&host).unwrap().state = others;
        }
        let mut config = listing(&hosts, ms(300));
        config.servers.insert(NodeId(2), address(PRIVATE + 2));
        config.addresses.push(address(2).into());
        let (_, client) = Network::with_client(nodes, config);
        client.snapshot(2).map(drop).map_err(|why| why.to_string())
    });
}

#[test]
fn a_listed_node_that_is_not_a_member_is_reported_as_such() {
    for (hosts, listing_ms) in [([1, 4], 0), ([2, 4], 0), ([4, 2], 20), ([2, 4], 500)] {
        let mut nodes = Node::cluster(&[1, 2, 3, 4], 5, 1);
        for node in nodes.values_mut() {
            node.members.pop();
            // The slow list arrives while node 4 is taking its snapshot.
            (node.listing, node.work) = (ms(listing_ms), ms(5000));
        }
        let mut config = listing(&[], ms(10_000));
        config.addresses = hosts.map(|host| address(host).into()).into();
        let (_, client) = Network::with_client(nodes, config);
        let error = client.snapshot(4).unwrap_err();
        let is_right = matches!(error, ClientError::NotAMember { .. });
        assert!(is_right, "{hosts:?}, {listing_ms}: {error}");
    }
}
