//! A request for one node reaches that node at its configured address, with or without a node ID.

use biglock::NodeId;
use biglock_site::Setup;
use biglock_udp::{ClientConfig, ClientError};

use super::{ALL, Call, TIMEOUT};
use crate::testbed::network::PRIVATE;
use crate::testbed::requests::lists;
use crate::testbed::{State, Testbed, address, listing};
use crate::{check_cells, ms};

/// So many that a backup has no time to wait for each follower in turn.
const IDS: [u64; 7] = [1, 2, 3, 4, 5, 6, 7];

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
        let mut config = listing(with_ids, TIMEOUT);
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
    /// Node 1 leads, if any node does. The nodes know each other at their private addresses.
    fn start(self, config: ClientConfig) -> Testbed {
        let mut bed = Testbed::new(1);
        bed.add_cluster(&IDS, 1, |setup: &mut Setup| {
            setup.udp.peers = IDS.map(|id| (NodeId(id), address(PRIVATE + id))).into();
        });
        if self == Situation::NoMajority {
            bed.end_term(&IDS);
        } else if self == Situation::NoAddress {
            let members = IDS.map(|id| (id, (id != 2).then_some(PRIVATE + id)));
            bed.nodes
                .values_mut()
                .for_each(|it| it.script = lists(members.into(), 1, ms(0)));
            bed.node(2).stalls_until = bed.now() + ms(50);
        }
        bed.connect(config);
        bed
    }
}

fn snapshot(bed: &mut Testbed, node: u64) -> Result<(), ClientError> {
    bed.block(move |client| client.snapshot(node).map(drop))
}

fn has_served(bed: &Testbed, host: u64) -> bool {
    bed.requests
        .seen
        .iter()
        .any(|it| it.is_admitted && it.host == host)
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
        let mut bed = situation.start(listed.config());
        if situation == PublishedPortsAfterRead {
            bed.read()
                .and_then(|_| bed.block(|it| it.members()))
                .unwrap();
        }
        snapshot(&mut bed, 2).map_err(|why| why.to_string())
    });
}

#[test]
fn a_backup_comes_from_a_follower_through_its_published_port() {
    let cells = cells(&[Situation::PublishedPorts]);
    check_cells(&cells, |&(listed, situation)| {
        let mut bed = situation.start(listed.config());
        let node = bed.block(|client| client.backup(ms(0)).map(|backup| backup.node()));
        match node.map_err(|why| why.to_string())? {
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
            let mut bed = situation.start(listed.config());
            let result = match call {
                // The client must be able to reach the new leader.
                Call::Transfer => bed.block(|client| client.transfer_leadership(2)),
                _ => call.make(&mut bed, 3000),
            };
            result.map_err(|why| format!("{call:?}: {why}"))
        });
    }
}

/// The silent address might belong to that node, but the error is more useful than a timeout.
#[test]
fn a_silent_address_does_not_hide_why_a_node_cannot_be_found() {
    let mut config = listing(&[], TIMEOUT);
    config.addresses = vec![address(PRIVATE + 3).into(), address(1).into()];
    let mut bed = Situation::NoAddress.start(config);
    let error = snapshot(&mut bed, 9).unwrap_err();
    assert!(matches!(error, ClientError::NotAMember { .. }), "{error}");
    let error = snapshot(&mut bed, 2).unwrap_err();
    assert!(matches!(error, ClientError::UnknownServer(_)), "{error}");
}

#[test]
fn a_faster_cluster_at_a_later_address_does_not_take_the_snapshot() {
    const STALE: u64 = 12;
    for (first, has_id) in [(1, false), (1, true), (3, false), (3, true)] {
        let mut config = listing(&[first][..usize::from(has_id)], TIMEOUT);
        let without_ids = &[first, STALE][usize::from(has_id)..];
        config.addresses = Vec::from_iter(without_ids.iter().map(|host| address(*host).into()));
        let mut bed = Testbed::of(ALL, 1, config);
        bed.add_cluster_at(&[(2, STALE)], STALE, |_| ());
        bed.node(first).stalls_until = bed.now() + ms(5);
        let error = snapshot(&mut bed, 2).unwrap_err();
        assert!(
            matches!(error, ClientError::SeveralClusters { .. }),
            "{error}"
        );
        assert!(!has_served(&bed, STALE), "{first}, {has_id}");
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
        let mut config = listing(&[1], ms(timeout_ms));
        let others = earlier.map(|_| (11, 11)).into_iter();
        for (id, host) in others.chain([(OWN, OWN), (13, STALE)]) {
            if has_ids {
                config.servers.insert(NodeId(id), address(host));
            } else {
                config.addresses.push(address(host).into());
            }
        }
        let mut bed = Testbed::of(&[1, 11, OWN], OWN, config);
        bed.add_cluster_at(&[(13, STALE)], STALE, |_| ());
        bed.set_state(&[1], dead);
        bed.set_state(&[11], earlier.unwrap_or(State::Killed));
        bed.node(OWN).uplink.delay = ms(delay_ms);
        snapshot(&mut bed, 1).unwrap_err();
        let later = snapshot(&mut bed, OWN).and_then(|_| bed.call());
        if has_served(&bed, STALE) {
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
        let hosts = [3, 4, 5, 6, 7];
        let mut config = listing(&hosts, ms(300));
        config.servers.insert(NodeId(2), address(PRIVATE + 2));
        config.addresses.push(address(2).into());
        let mut bed = situation.start(config);
        bed.set_state(&hosts, others);
        snapshot(&mut bed, 2).map_err(|why| why.to_string())
    });
}

#[test]
fn a_listed_node_that_is_not_a_member_is_reported_as_such() {
    for (hosts, listing_ms) in [([1, 4], 0), ([2, 4], 0), ([4, 2], 20), ([2, 4], 500)] {
        let mut config = listing(&[], TIMEOUT);
        config.addresses = hosts.map(|host| address(host).into()).into();
        let mut bed = Testbed::of(&[1, 2, 3, 4], 1, config);
        // The slow list arrives while node 4 is taking its snapshot.
        bed.set_work(&[4], ms(5000));
        let members = Vec::from_iter(ALL.iter().map(|id| (*id, Some(*id))));
        bed.nodes
            .values_mut()
            .for_each(|it| it.script = lists(members.clone(), 1, ms(listing_ms)));
        let error = snapshot(&mut bed, 4).unwrap_err();
        let is_right = matches!(error, ClientError::NotAMember { .. });
        assert!(is_right, "{hosts:?}, {listing_ms}: {error}");
    }
}
