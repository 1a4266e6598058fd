//! The network within one process: with channels and threads, and directly, where the sending
//! thread runs the receiver's handler.

use std::sync::Arc;

use biglock::{Applied, LocalNetwork, Node, NodeId, RestoreError, StateMachine};
use biglock_doubles::SharedStorage;
use biglock_doubles::watchdog::start_node;
use bytes::Bytes;

use crate::harness::{begin, config, ends, leader, settle_cluster, tick};

/// A state machine that keeps a reference, to show how long it lives.
struct Held {
    _token: Arc<()>,
}

impl StateMachine for Held {
    fn apply(&mut self, _: Applied, command: &[u8]) -> Bytes {
        Bytes::copy_from_slice(command)
    }

    fn is_instant(&self) -> bool {
        true
    }

    fn snapshot(&mut self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

fn start(network: &LocalNetwork, id: u64, disk: &SharedStorage) -> (Arc<Node>, Arc<()>) {
    let token = Arc::new(());
    let _token = token.clone();
    let mut config = config(id, 3);
    config.check_quorum = false;
    let transport = network.transport(id);
    let node = start_node(config, disk.clone(), transport, Held { _token });
    (Arc::new(node.expect("it starts")), token)
}

/// Nodes 1 to 3, led by node 1. The last one uses this disk.
fn cluster(network: &LocalNetwork, last: &SharedStorage) -> Vec<(Arc<Node>, Arc<()>)> {
    let disks = [&SharedStorage::default(), &SharedStorage::default(), last];
    let nodes = (1..).zip(disks).map(|(id, disk)| start(network, id, disk));
    let nodes: Vec<_> = nodes.collect();
    tick(&nodes[0].0, 300);
    for (node, _) in &nodes {
        assert_eq!(leader(node).unwrap().leader, Some(NodeId(1)));
    }
    settle_cluster(nodes.iter().map(|(node, _)| &**node));
    nodes
}

fn propose(node: &Arc<Node>) {
    let proposal = node.propose(b"x".as_slice()).expect("it leads");
    let reply = ends("wait", move || proposal.wait());
    assert_eq!(reply.expect("it is committed"), b"x".as_slice());
}

/// Runs a read barrier on `node` while the leader's time goes on: lost messages, and those to a
/// follower that the leader does not know yet, are repeated with a heartbeat.
fn read(node: &Arc<Node>, leader: &Arc<Node>) {
    let node = node.clone();
    let reading = begin("read", move || node.read_barrier());
    let mut millis = 400;
    let end = reading.result_while(|| {
        tick(leader, millis);
        millis += 30;
    });
    end.expect("it is connected");
}

#[test]
fn a_node_that_is_cut_off_receives_and_sends_nothing() {
    for network in [LocalNetwork::new(), LocalNetwork::direct()] {
        let nodes = cluster(&network, &SharedStorage::default());
        propose(&nodes[0].0);
        read(&nodes[2].0, &nodes[0].0);
        network.cut(3);
        propose(&nodes[0].0);
        let end = |at: usize| nodes[at].0.status().last_log.index;
        assert_eq!((end(0), end(2)), (3, 2));
        network.mend(3);
        propose(&nodes[0].0);
        read(&nodes[2].0, &nodes[0].0);
        assert_eq!(end(2), 4);
        for (node, _) in nodes {
            ends("shutdown", move || node.shutdown()).unwrap();
        }
    }
}

/// A stopped node leaves nothing behind in the network. It does not remove the connection of a node
/// that has its id by then.
#[test]
fn a_node_that_has_ended_is_gone() {
    for network in [LocalNetwork::new(), LocalNetwork::direct()] {
        let disk = SharedStorage::default();
        let mut nodes = cluster(&network, &disk);
        let (node, token) = nodes.pop().expect("there are three");
        let ended = node.clone();
        ends("shutdown", move || ended.shutdown()).unwrap();
        drop(node);
        assert_eq!(
            Arc::strong_count(&token),
            1,
            "a reference to the node is left"
        );
        propose(&nodes[0].0);

        let (old, _token) = start(&network, 3, &disk);
        let (new, _token) = start(&network, 3, &disk);
        let ended = old.clone();
        ends("shutdown", move || ended.shutdown()).unwrap();
        propose(&nodes[0].0);
        read(&new, &nodes[0].0);
        assert_eq!(new.status().last_log.index, 3);
        for node in [new]
            .into_iter()
            .chain(nodes.into_iter().map(|(node, _)| node))
        {
            ends("shutdown", move || node.shutdown()).unwrap();
        }
    }
}
