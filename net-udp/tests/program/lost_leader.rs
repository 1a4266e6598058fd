//! The end of a leader's process. The election timeouts of the other nodes are longer than this
//! test waits, so only a node that learns of the end can succeed the leader.

use biglock_launcher::Signal;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::process::{Program, run, until};

/// Election timeouts of 10 minutes. The interval of the heartbeats is also the time that one node
/// leaves the other for its election. With a longer one, a busy machine causes no split vote.
const LONG_TIMEOUTS: [&str; 3] = [
    "--election-timeout-min-ms=600000",
    "--election-timeout-max-ms=600000",
    "--heartbeat-ms=500",
];

/// A stopping leader waits for its successor for one election timeout. A busy disk needs that time.
const FIRST: [&str; 2] = [
    "--election-timeout-min-ms=1000",
    "--election-timeout-max-ms=1000",
];

/// Three nodes, led by node 1 in term 1.
fn led_by_1(more: &[&str]) -> Cluster {
    let mut cluster = Cluster::reserve(3);
    // Node 1 starts last. Without pre-vote, it would use up terms while the others start.
    for id in (1..=3).rev() {
        let timeouts = if id == 1 { &FIRST[..] } else { &LONG_TIMEOUTS };
        let node = cluster.node(id, 3, &[timeouts, more].concat());
        cluster.nodes.insert(0, node);
    }
    for node in &cluster.nodes {
        node.line(&["leadership", "\"term\":1,\"leader\":1"]);
    }
    cluster
}

/// The leader after node 1, as this node reports it.
fn successor(node: &Program) -> u64 {
    loop {
        let line: Value = serde_json::from_str(&node.line(&["leadership"])).expect("JSON");
        if line["term"].as_u64() > Some(1)
            && let Some(leader) = line["leader"].as_u64()
        {
            return leader;
        }
    }
}

/// Checks that one of the nodes 2 and 3 leads, and that the other follows it.
fn one_succeeds(nodes: &[Program]) {
    let leaders: Vec<u64> = nodes.iter().map(successor).collect();
    assert!(leaders == [2, 2] || leaders == [3, 3], "{leaders:?}");
}

#[test]
fn a_killed_leader_is_replaced_without_an_election_timeout() {
    let keys = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&keys, "46f1c5a3d2b07e98c4416a0be5d92f73\n").expect("it can be written");
    let keys = format!("--key-file={}", keys.path().display());
    for more in [&[][..], &["--pre-vote=false"], &[&keys]] {
        let mut cluster = led_by_1(more);
        let killed = cluster.nodes.remove(0);
        killed.signal(Signal::KILL);
        one_succeeds(&cluster.nodes);
    }
}

/// The followers are frozen during the restart, so they never find the port closed.
#[test]
fn a_restarted_leader_is_replaced_without_an_election_timeout() {
    let mut cluster = led_by_1(&[]);
    let killed = cluster.nodes.remove(0);
    let signal_followers = |signal| cluster.nodes.iter().for_each(|node| node.signal(signal));
    signal_followers(Signal::STOP);
    killed.signal(Signal::KILL);
    killed.ended();
    let _restarted = cluster.node(1, 3, &LONG_TIMEOUTS);
    signal_followers(Signal::CONT);
    one_succeeds(&cluster.nodes);
}

/// A leader that is asked to stop first transfers its leadership, so the others do not miss it.
#[test]
fn a_leader_that_is_asked_to_stop_names_its_successor() {
    for signal in [Signal::TERM, Signal::INT] {
        let mut cluster = led_by_1(&[]);
        cluster.expect(&["put", "a", "1"], "");
        let first = cluster.nodes.remove(0);
        first.signal(signal);
        let ended = first.ended();
        ended.succeeded();
        assert!(ended.stdout.contains("\"term\":2,\"leader\":"), "{ended:?}");
        one_succeeds(&cluster.nodes);
        let is_notified = |address: &String| {
            let status = run(&["status", address]).stdout;
            status.contains("it transferred the leadership to node")
        };
        until(|| cluster.addresses[1..].iter().all(is_notified));
    }
}
