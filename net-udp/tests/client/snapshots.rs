//! A client asks a particular node for a snapshot.

use std::collections::BTreeMap;

use biglock::Position;

use crate::bytes;
use crate::cluster::Cluster;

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
