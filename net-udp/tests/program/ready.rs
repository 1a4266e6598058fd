//! `biglock ready`: why a node is not ready, and a rolling restart that relies on it alone.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::{fs, thread};

use biglock::kv::KvStore;
use biglock::{Applied, Bytes, Config, DiskStorage, Node, NodeId, RestoreError, StateMachine};
use biglock_launcher::Signal;
use biglock_udp::{UdpConfig, UdpTransport};
use crossbeam_channel::Receiver;

use crate::cluster::{Cluster, PATIENT};
use crate::process::{Program, biglock, run, run_until};

#[track_caller]
fn await_ready(address: &str) {
    run(&["ready", address, "--timeout-ms=30000"]).succeeded();
}

#[track_caller]
fn expect_not_ready(address: &str, code: i32, reason: &str) {
    run_until(&["ready", address], reason).exited_with(code, &["is not ready"]);
}

fn ready_cluster() -> Cluster {
    let cluster = Cluster::start(3);
    cluster.expect(&["put", "a", ""], "");
    cluster.addresses[..3].iter().for_each(|at| await_ready(at));
    cluster
}

fn stop(node: Program) {
    node.signal(Signal::TERM);
    node.ended().succeeded();
}

#[test]
fn a_missing_node_a_waiting_initial_member_and_a_joining_node_are_not_ready() {
    let cluster = Cluster::reserve(4);
    expect_not_ready(&cluster.addresses[0], 6, "check that the node runs");
    let _initial_members = [1, 2].map(|id| cluster.node(id, 3, &[]));
    expect_not_ready(&cluster.addresses[0], 5, "needs all initial members");
    let _joining = cluster.node(4, 3, &["--join"]);
    expect_not_ready(&cluster.addresses[3], 1, "waits to be added");
}

#[test]
fn a_node_without_a_leader_names_the_peers_that_it_cannot_resolve() {
    let cluster = Cluster::reserve(2);
    // This counts as a host name, and its lookup fails without asking a name server.
    let unknown = "[fe80::1%absent0]:1";
    let known = cluster.addresses[1].replace("127.0.0.1", "localhost");
    let node = |own: &str| cluster.command(1, &format!("1={own},2={known},3={unknown}"));
    biglock_launcher::init_new_directory(&node(&cluster.addresses[0])).expect("a data directory");
    // The node's own name does not resolve either, which does not keep it from finding a leader.
    let _node = Program::start_node(&mut node("[fe80::2%absent0]:1"));
    let reason = format!("it cannot resolve {unknown} (");
    let ended = run_until(&["ready", &cluster.addresses[0]], &reason);
    ended.exited_with(5, &["publishNotReadyAddresses", "podManagementPolicy"]);
}

#[test]
fn a_minority_is_not_ready_even_while_it_still_names_a_leader() {
    let mut cluster = ready_cluster();
    cluster.run(&["transfer", "1"]).succeeded();
    cluster.nodes.truncate(1);
    assert!(!run(&["ready", &cluster.addresses[0]]).status.success());
    expect_not_ready(&cluster.addresses[0], 5, "node 3 has not answered");
}

#[test]
fn a_removed_node_and_a_refused_node_are_not_ready() {
    let mut cluster = ready_cluster();
    drop(cluster.nodes.remove(2));
    fs::remove_dir_all(cluster.data(3)).unwrap();
    let _empty = cluster.node(3, 3, &[]);
    let refused = run_until(&["ready", &cluster.addresses[2]], "data");
    refused.exited_with(5, &["node 3 has no leader"]);
    cluster.run(&["members", "remove", "3"]).succeeded();
    cluster.run(&["members", "remove", "2"]).succeeded();
    let removed = run_until(&["ready", &cluster.addresses[1]], "was removed");
    assert!(!removed.status.success());
}

#[test]
fn a_node_with_lost_files_is_not_ready() {
    let cluster = Cluster::start(1);
    cluster.expect(&["put", "a", "1"], "");
    // Recording the node's directory in the registry would write the deleted file again.
    crate::identity::registered(&cluster, 1);
    cluster.run(&["snapshot"]).succeeded();
    // A directory in its place keeps the repair from creating a segment.
    fs::create_dir(cluster.data(1).join("log.new")).unwrap();
    fs::remove_file(cluster.data(1).join("identity.biglock")).unwrap();
    expect_not_ready(&cluster.addresses[0], 1, "lost files");
}

#[test]
fn the_configuration_file_supplies_a_wildcard_address_the_keys_and_the_number() {
    let cluster = Cluster::reserve(1);
    let (at, file) = (&cluster.addresses[0], cluster.dir.path().join("node.toml"));
    let keys = cluster.key_file("keys", &"k".repeat(32));
    let (_, keys) = keys.split_once('=').unwrap();
    let text = format!(
        "id = 1\ncluster = 7\nlisten = '{}'\npeers = ['1={at}']\nmemory = true\nkey-file = '{keys}'",
        at.replace("127.0.0.1", "0.0.0.0")
    );
    fs::write(&file, &text).unwrap();
    let config = format!("--config={}", file.display());
    // Only the probe reads the wildcard, so that the node is not reachable from the network.
    let node = Program::start(&mut biglock(&["node", &config, "--listen", at, "--events"]));
    node.line(&["started"]);
    for command in ["ready", "status"] {
        run(&[command, &config, "--timeout-ms=30000"]).succeeded();
    }
    fs::write(&file, text.replace("id = 1", "id = 2")).unwrap();
    run_until(&["ready", &config], "another `id`").failed_with(&["node 1 listens"]);
}

/// A key-value store that applies and restores nothing until the sender of `gate` is dropped.
struct SlowToLoad {
    store: KvStore,
    gate: Receiver<()>,
}

impl StateMachine for SlowToLoad {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        let _ = self.gate.recv();
        self.store.apply(at, command)
    }

    fn snapshot(&mut self) -> Bytes {
        self.store.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let _ = self.gate.recv();
        self.store.restore(snapshot)
    }
}

/// Runs node 2 as a user's own service, which serves no reads and never campaigns.
fn start_own_service(cluster: &Cluster, gate: Receiver<()>) -> Node {
    let at = |id: u64| cluster.addresses[id as usize - 1].parse().unwrap();
    let peers = BTreeMap::from([1, 3].map(|id| (NodeId(id), at(id))));
    let mut udp = UdpConfig::new(NodeId(2), 1, at(2));
    udp.insecure = true;
    let transport = UdpTransport::bind(udp).unwrap();
    let storage = DiskStorage::open(cluster.data(2), 2).unwrap();
    let mut config = Config::new(2, [1, 2, 3]);
    config.election_timeout_min *= 1000;
    config.election_timeout_max *= 1000;
    config.check_quorum = false;
    let store = KvStore::new();
    Node::start(
        config,
        storage,
        transport.with_peers(peers),
        SlowToLoad { store, gate },
    )
    .unwrap()
}

#[test]
fn a_rolling_restart_that_waits_for_ready_fails_no_call() {
    let mut cluster = ready_cluster();
    cluster.run(&["snapshot"]).succeeded();
    let (servers, is_done) = (cluster.servers(3), AtomicBool::new(false));
    let write = || {
        let append = [
            "append",
            "a",
            "x",
            "--servers",
            &servers,
            "--timeout-ms=30000",
        ];
        let calls = (0..10_000).take_while(|_| !is_done.load(SeqCst));
        calls.map(|_| run(&append).succeeded()).count()
    };
    let calls = thread::scope(|scope| {
        let writer = scope.spawn(write);
        for id in 1..=3 {
            stop(cluster.nodes.remove(0));
            if id == 2 {
                let (opener, gate) = crossbeam_channel::bounded(0);
                let service = start_own_service(&cluster, gate);
                expect_not_ready(&cluster.addresses[1], 1, "still loading its state");
                drop(opener);
                await_ready(&cluster.addresses[1]);
                service.shutdown().unwrap();
            }
            let node = cluster.node(id, 3, &PATIENT);
            cluster.nodes.push(node);
            cluster.addresses[..3].iter().for_each(|at| await_ready(at));
        }
        is_done.store(true, SeqCst);
        writer.join().unwrap()
    });
    cluster.expect(&["get", "a"], &format!("{}\n", "x".repeat(calls)));
}
