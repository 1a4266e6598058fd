//! `biglock init`, and what a node says while it waits for other members.

use std::fs;

use crate::cluster::Cluster;
use crate::process::{Ended, Program, run, until};

fn init(cluster: &Cluster, peers: &str, more: &[&str]) -> Ended {
    let listen = format!("--listen={}", cluster.addresses[0]);
    let data = format!("--data={}", cluster.data(1).display());
    run(&[&["init", "--id=1", &listen, &data, "--peers", peers], more].concat())
}

#[test]
fn a_node_starts_only_after_one_init() {
    let cluster = Cluster::reserve(2);
    let start = || Program::start(&mut cluster.command(1, &cluster.servers(2)));
    start()
        .ended()
        .failed_with(&["no node's data", "volume", "biglock init"]);
    assert!(!cluster.data(1).exists());
    init(&cluster, &cluster.servers(2), &[]).succeeded();
    init(&cluster, &cluster.servers(2), &[]).failed_with(&["already has a node's data"]);
    start().line(&["started"]);
}

#[test]
fn init_refuses_a_list_that_no_peer_could_expose() {
    let cluster = Cluster::reserve(2);
    let (one, two) = (cluster.servers(1), cluster.servers(2));
    let other = format!("2={}", cluster.addresses[1]);
    init(&cluster, &other, &[]).failed_with(&["`peers` lacks node 1", "--join"]);
    init(&cluster, &one, &[]).failed_with(&["lists only node 1", "--single-node"]);
    init(&cluster, &two, &["--single-node"]).failed_with(&["lists other nodes"]);
    run(&[
        "init",
        "--id=1",
        "--listen=127.0.0.1:0",
        "--memory",
        "--peers",
        &other,
    ])
    .failed_with(&["no directory to create"]);
    assert!(!cluster.data(1).exists());
    init(&cluster, &one, &["--single-node"]).succeeded();
}

#[test]
fn init_refuses_an_address_that_members_add_would_refuse() {
    let cluster = Cluster::reserve(1);
    let address = |length: usize| format!("{}.invalid:7001", "a".repeat(length - 13));
    let with_other = |length| format!("{},2={}", cluster.servers(1), address(length));
    let own = format!("1={},2=127.0.0.1:1", address(65));
    for (peers, flags) in [(&with_other(65), &[][..]), (&own, &[]), (&own, &["--join"])] {
        init(&cluster, peers, flags).failed_with(&["has 65 bytes", "at most 64 bytes"]);
        assert!(!cluster.data(1).exists());
    }
    init(&cluster, &with_other(64), &[]).succeeded();
    fs::remove_dir_all(cluster.data(1)).unwrap();
    init(&cluster, &with_other(65), &["--join"]).succeeded();
}

/// Checks that node 1 says these words in its log and its status, and that a client repeats them.
fn expect_reason(cluster: &Cluster, words: &str) {
    cluster.nodes[0].error_line(&["no leader", words]);
    until(|| {
        let status = run(&["status", &cluster.addresses[0]]).stdout;
        Vec::from_iter(status.split_whitespace())
            .join(" ")
            .contains(words)
    });
    let servers = format!("--servers={}", cluster.servers(1));
    // A node holds a read for a while, in case a leader appears, before it answers.
    let write = ["put", "key", "value", "--timeout-ms=300", &servers];
    for command in [&write[..], &["get", "key", "--timeout-ms=3000", &servers]] {
        until(|| run(command).stderr.contains(words));
    }
}

#[test]
fn an_initial_member_names_the_member_that_holds_it_back() {
    let mut cluster = Cluster::reserve(4);
    cluster.nodes = vec![cluster.node(1, 3, &[]), cluster.node(2, 3, &[])];
    expect_reason(&cluster, "node 3 has not answered");
    for (count, flags, words) in [(4, &[][..], "differs"), (3, &["--join"], "to join")] {
        let wrong = cluster.node(3, count, flags);
        expect_reason(&cluster, words);
        drop(wrong);
        fs::remove_dir_all(cluster.data(3)).unwrap();
    }
    cluster.nodes.push(cluster.node(3, 3, &[]));
    cluster.run(&["put", "key", "value"]).succeeded();
}

#[cfg(target_os = "linux")]
#[test]
fn a_copy_beside_a_dead_member_waits_until_it_is_confirmed() {
    use biglock_launcher::Signal;

    use crate::cluster::PATIENT;

    let mut cluster = Cluster::start(3);
    cluster.run(&["put", "key", "value"]).succeeded();
    cluster.nodes.pop();
    cluster.run(&["put", "key", "later"]).succeeded();
    for node in cluster.nodes.drain(..) {
        node.signal(Signal::TERM);
        node.ended();
    }
    let (place, copy) = (
        cluster.data(2).join("biglock.place"),
        cluster.data(2).join("copy"),
    );
    if place.metadata().unwrap().created().is_err() {
        return;
    }
    fs::copy(&place, &copy)
        .and_then(|_| fs::rename(&copy, &place))
        .unwrap();
    cluster.nodes = vec![cluster.node(1, 3, &[]), cluster.node(2, 3, &[])];
    expect_reason(&cluster, "node 2 is a copy");

    cluster.nodes.pop();
    fs::remove_file(place).unwrap();
    cluster.nodes.push(cluster.node(2, 3, &PATIENT));
    cluster.expect(&["get", "key"], "later\n");
}
