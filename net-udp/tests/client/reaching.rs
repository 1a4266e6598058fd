//! How a client finds the nodes: by names, by wrong numbers, and after they were replaced.

use biglock::NodeId;
use biglock::raft::Change;
use biglock_udp::{ClientConfig, KvClient, NodeAddress};

use crate::bytes;
use crate::cluster::{CLUSTER, Cluster, Server, bind, joining};
use crate::common::{TIMEOUT, client_config, loopback};

fn connect(mut config: ClientConfig) -> KvClient {
    config.insecure = true;
    config.timeout = TIMEOUT;
    KvClient::connect(config).unwrap()
}

fn named(port: u16) -> NodeAddress {
    format!("localhost:{port}").parse().unwrap()
}

#[test]
fn a_client_believes_the_node_that_answers() {
    let cluster = Cluster::start(3);
    cluster.client().client().transfer_leadership(1).unwrap();
    let at = |id| cluster.addresses[&NodeId(id)];
    let configs = [
        client_config(CLUSTER, [(NodeId(1), at(2))]),
        client_config(CLUSTER, [(NodeId(1), at(2)), (NodeId(2), at(1))]),
        ClientConfig::from_addresses(CLUSTER, [at(2).into()]),
        ClientConfig::from_addresses(CLUSTER, [named(at(2).port())]),
    ];
    for config in configs {
        connect(config.clone()).append("a", "x").unwrap();
        cluster.client_of([1]).get("a").unwrap();
        let before = cluster.nodes[&1].node.status().last_snapshot;
        let taken = connect(config).client().snapshot(1).unwrap();
        let after = cluster.nodes[&1].node.status().last_snapshot;
        assert!(before < taken && taken <= after, "another node took it");
    }
    assert_eq!(cluster.client().get("a").unwrap(), Some(bytes("xxxx")));
}

#[test]
fn a_client_outlives_the_replacement_of_all_members() {
    let mut cluster = Cluster::start(3);
    let client = cluster.client();
    client.append("a", "x").unwrap();
    for old in 1..=3 {
        let transport = bind(old + 3, loopback()).with_peers(cluster.addresses.clone());
        let (id, at) = (NodeId(old + 3), transport.local_addr());
        let server = Server::start(joining(id.0), transport);
        cluster.nodes.insert(id.0, server);
        let (operator, address) = (cluster.client(), at.to_string());
        for change in [
            Change::AddLearner { id, address },
            Change::Promote(id),
            Change::Remove(NodeId(old)),
        ] {
            operator.client().change_members(change).unwrap();
        }
        cluster.addresses.insert(id, at);
        // The client has to move, and asks its next node for the members.
        operator.client().transfer_leadership(id.0).unwrap();
        client.append("a", "x").unwrap();
        cluster.stop(old);
        cluster.addresses.remove(&NodeId(old));
    }
    client.append("a", "x").unwrap();
    cluster.stop(6);
    client.append("a", "x").unwrap();
    assert_eq!(client.get("a").unwrap(), Some(bytes("xxxxxx")));
}

#[test]
fn a_change_by_a_host_name_can_be_repeated() {
    let cluster = Cluster::start(1);
    let transport = bind(2, loopback()).with_peers(cluster.addresses.clone());
    let (id, name) = (NodeId(2), named(transport.local_addr().port()));
    let _two = Server::start(joining(2), transport);
    let kv = cluster.client();
    let address = name.to_string().to_uppercase();
    let add = Change::AddLearner { id, address };
    for change in [add.clone(), Change::Promote(id), add] {
        kv.client().change_members(change).unwrap();
    }
    kv.client().move_member(2, name.to_string()).unwrap();
    let address = named(cluster.addresses[&NodeId(1)].port()).to_string();
    let elsewhere = Change::AddLearner { id, address };
    kv.client().change_members(elsewhere).unwrap_err();
}
