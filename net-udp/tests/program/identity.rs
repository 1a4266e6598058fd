//! Nodes whose data directories or keys do not belong together.

use std::fs;
use std::time::Duration;

use biglock_udp::{Keys, query_status_with_keys};

use crate::cluster::{Cluster, PATIENT, node_command};
use crate::process::{Program, run, run_until, until};

/// Waits until all nodes know the directories of the others.
pub fn registered(cluster: &Cluster, count: usize) {
    let dir = |id: usize| cluster.dir.path().join(id.to_string());
    // With the directories of all members, the file is longer.
    let knows = |id| fs::read(dir(id).join("identity.biglock")).is_ok_and(|bytes| bytes.len() > 60);
    until(|| (1..=count).all(knows));
}

/// Waits until the status of this node has all of `words`.
#[track_caller]
fn wait_for_status(address: &str, words: &[&str]) {
    until(|| {
        let status = run(&["status", address]).stdout;
        words.iter().all(|word| status.contains(word))
    });
}

/// A node for `--peers` in place of the real one.
fn start(cluster: &Cluster, id: usize, more: &[&str]) -> Program {
    cluster.node(id, 3, more)
}

#[test]
fn a_node_without_its_directory_is_refused_and_so_is_its_id() {
    let mut cluster = Cluster::start(3);
    cluster.expect(&["put", "a", "1"], "");
    registered(&cluster, 3);

    let lost = cluster.nodes.pop().expect("three nodes");
    drop(lost);
    let dir = cluster.dir.path().join("3");
    fs::remove_dir_all(&dir).unwrap();
    let empty = start(&cluster, 3, &[]);
    empty.error_line(&["knows this node by another data folder"]);
    let [first, _, third, unused] = cluster.addresses.as_slice() else {
        panic!("three addresses and a spare one");
    };
    let remedy = "remove the node from the cluster, and add a node with a new ID";
    wait_for_status(third, &["knows this node by another data folder", remedy]);
    wait_for_status(first, &["refuses", "node 3 has another data folder"]);
    // Its clients learn the reason, too.
    let servers = format!("--servers=3={third}");
    for list in [&servers, &format!("--servers={unused},{third}")] {
        let ended = run_until(&["get", "a", list, "--timeout-ms=1500"], remedy);
        ended.exited_with(5, &["node 3 has no leader", "another data folder", remedy]);
    }

    cluster.run(&["members", "remove", "3"]).succeeded();
    drop(empty);
    fs::remove_dir_all(&dir).unwrap();
    let _again = start(&cluster, 3, &["--join"]);
    for force in [&[][..], &["--force"]] {
        let added = cluster.run(&[&["members", "add", &format!("3={third}")], force].concat());
        added.failed_with(&["node 3 was a member before"]);
    }
}

#[test]
fn the_advice_of_the_last_good_node_brings_the_data_back() {
    let mut cluster = Cluster::start(3);
    cluster.expect(&["put", "a", "1"], "");
    registered(&cluster, 3);
    cluster.nodes.truncate(1);
    let without_volumes = [2, 3].map(|id: usize| {
        let (listen, empty) = (&cluster.addresses[id - 1], cluster.data(10 + id));
        Program::start_node(&mut node_command(id, listen, &cluster.servers(3), &empty))
    });
    let advice = [
        "Keep every data directory",
        "Start those nodes with the data directories that they had",
    ];
    wait_for_status(&cluster.addresses[0], &advice);

    drop(without_volumes);
    let _with_volumes = [2, 3].map(|id| start(&cluster, id, &PATIENT));
    cluster.expect(&["get", "a"], "1\n");
}

#[test]
fn a_peer_with_another_key_or_none_is_logged_once() {
    let cluster = Cluster::reserve(3);
    let key = |name: &str| cluster.key_file(name, &name.repeat(32));
    let (right, wrong) = (key("a"), key("b"));
    let first = start(&cluster, 1, &[&right]);
    let from = |id: usize| cluster.addresses[id - 1].as_str();
    let second = start(&cluster, 2, &[&wrong]);
    first.error_line(&["a key that this node does not have", from(2)]);
    // The second node asks for votes again and again.
    let dropped = || {
        let keys = Keys::new(["a".repeat(32)]).unwrap();
        let (at, timeout) = (from(1).parse().unwrap(), Duration::from_secs(1));
        let report = query_status_with_keys(at, 1, timeout, Some(&keys));
        report.map_or(0, |report| report.counters.unauthenticated)
    };
    until(|| dropped() > 5);
    drop(second);
    let third = start(&cluster, 3, &[]);
    let between = first.error_lines_until(&["has no key, but this node has", from(3)]);
    let is_repeated = |line: &String| line.contains("key file");
    assert!(!between.iter().any(is_repeated), "{between:#?}");
    third.error_line(&["has a key, but this node has none", from(1)]);
}

#[test]
fn an_address_in_the_lists_of_two_clusters_is_noticed_in_both() {
    let one = Cluster::start(3);
    one.expect(&["put", "a", "one"], "");
    registered(&one, 3);

    // The second cluster names node 3 of the first one.
    let mut other = Cluster::reserve(3);
    other.addresses[2].clone_from(&one.addresses[2]);
    for id in 1..=2 {
        let node = start(&other, id, &[]);
        other.nodes.push(node);
    }
    for address in &other.addresses[..2] {
        wait_for_status(address, &["node 3 knows this node by another"]);
    }
    one.nodes[2].error_line(&["has another data folder"]);
    one.expect(&["get", "a"], "one\n");
    let servers = format!("--servers=3={}", one.addresses[2]);
    let ended = run(&["get", "a", &servers, "--timeout-ms=30000"]);
    assert_eq!(ended.stdout, "one\n");
}
