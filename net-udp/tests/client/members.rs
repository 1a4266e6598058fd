//! Client requests that do not concern the state machine: members, leadership, snapshots.

use std::collections::BTreeMap;

use biglock::raft::{BadChange, Change};
use biglock::{NodeId, Position};
use biglock_udp::codec::{Refused, SAFE_DATAGRAM};
use biglock_udp::{ClientError, KvClient};

use crate::bytes;
use crate::cluster::{Cluster, Server, bind, joining, long_timeouts};
use crate::common::loopback;

/// A node joins without being configured on the others, becomes a voter and the leader. Another
/// node is removed.
#[test]
fn a_node_is_added_and_another_removed() {
    let mut cluster = Cluster::start_with(3, SAFE_DATAGRAM, long_timeouts);
    let kv = cluster.client();
    kv.put("a", "1").unwrap();

    let transport = bind(4, loopback()).with_peers(cluster.addresses.clone());
    let at = transport.local_addr();
    let four = Server::start(joining(4), transport);
    let id = NodeId(4);
    let add = Change::AddLearner {
        id,
        address: at.to_string(),
    };
    kv.client().change_members(add.clone()).unwrap();
    // The same change again succeeds, but not with another address.
    kv.client().change_members(add).unwrap();
    let address = "127.0.0.1:9".into();
    let elsewhere = Change::AddLearner { id, address };
    let elsewhere = kv.client().change_members(elsewhere).unwrap_err();
    let ClientError::Refused(Refused::Change(BadChange::AlreadyAMember(_))) = elsewhere else {
        panic!("{elsewhere}");
    };
    kv.client().change_members(Change::Promote(id)).unwrap();
    // The node that answers may lag behind, or not know the leader for a moment.
    let members = (0..1000).find_map(|_| {
        let (members, leader) = kv.client().members().unwrap();
        let votes = members.get(&id).is_some_and(|member| member.voter);
        (votes && leader.is_some()).then_some(members)
    });
    let members = members.expect("it is a voter");
    assert_eq!(members.len(), 4);
    assert_eq!(members[&id].address, Some(at));
    for (id, at) in &cluster.addresses {
        assert_eq!(members[id].address, Some(*at));
    }

    // Node 4 can only become the leader if all nodes can reach it.
    kv.client().transfer_leadership(4).unwrap();
    kv.append("a", "2").unwrap();
    cluster.nodes.insert(4, four);
    let gone = NodeId(1);
    kv.client().change_members(Change::Remove(gone)).unwrap();
    cluster.stop(1);
    kv.append("a", "3").unwrap();
    assert_eq!(kv.get("a").unwrap(), Some(bytes("123")));
    let gone = (0..1000).any(|_| {
        let (members, _) = kv.client().members().unwrap();
        members.keys().map(|id| id.0).eq([2, 3, 4])
    });
    assert!(gone, "it was removed");

    let refused = kv.client().transfer_leadership(9).unwrap_err();
    let ClientError::Refused(Refused::NotAVoter(_)) = refused else {
        panic!("{refused}");
    };
}

/// The log no longer contains what the node lacks, so it receives a snapshot in several messages.
#[test]
fn a_new_node_receives_a_snapshot_in_several_messages() {
    let cluster = Cluster::start_with(3, SAFE_DATAGRAM, |config| {
        long_timeouts(config);
        config.trailing_entries = 0;
    });
    let kv = cluster.client();
    for number in 0..100 {
        kv.put(format!("key {number}"), vec![b'x'; 9000]).unwrap();
    }
    for id in 1..=3 {
        cluster.client_of([id]).get("key 0").unwrap();
        kv.client().snapshot(id).unwrap();
    }
    kv.put("after", "it").unwrap();

    let transport = bind(4, loopback()).with_peers(cluster.addresses.clone());
    let (id, address) = (NodeId(4), transport.local_addr());
    let four = Server::start(joining(4), transport);
    let change = Change::AddLearner {
        id,
        address: address.to_string(),
    };
    kv.client().change_members(change).unwrap();
    // The node can only serve this read once it has caught up.
    let mut config = cluster.config();
    config.servers = BTreeMap::from([(id, address)]);
    let at_four = KvClient::connect(config).unwrap();
    assert_eq!(at_four.get("after").unwrap(), Some(bytes("it")));
    assert_eq!(
        at_four.get("key 99").unwrap(),
        Some(vec![b'x'; 9000].into())
    );
    let status = four.node.status();
    assert!(status.last_snapshot.index > 100, "{status:?}");
    let counters = four.transport.counters();
    assert!(
        counters.delivered >= 14,
        "900 KB need at least 14 messages of 64 KiB: {counters}"
    );
}

#[test]
fn every_node_takes_its_own_snapshot() {
    let cluster = Cluster::start(3);
    let kv = cluster.client();
    for number in 0..10 {
        kv.put("a", format!("{number}")).unwrap();
    }
    let taken: BTreeMap<u64, Position> = (1..=3)
        .map(|id| {
            // This read makes sure that the node has applied all earlier commands.
            cluster.client_of([id]).get("a").unwrap();
            (id, kv.client().snapshot(id).unwrap())
        })
        .collect();
    for (id, server) in &cluster.nodes {
        assert!(taken[id].index > 10, "{taken:?}");
        assert!(server.node.status().last_snapshot >= taken[id]);
        assert_eq!(server.store.get("a"), Some(bytes("9")));
    }
    // A client that knows one node finds the others.
    cluster.client_of([1]).client().snapshot(3).unwrap();
    let error = kv.client().snapshot(9).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("node 9 is not a member of this cluster; the members are 1, 2, 3"),
        "{error}"
    );
}
