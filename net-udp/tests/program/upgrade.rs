//! The steps of `docs/upgrading.md`, with the same program before and after.

use std::fs;
use std::time::Duration;

use biglock::Clock;
use biglock_launcher::Signal;
use serde_json::Value;

use crate::cluster::{Cluster, PATIENT};
use crate::process::{status, until};

/// The number after these words in a row of a node's status.
fn number(cluster: &Cluster, id: usize, row: &str, words: &str) -> Option<usize> {
    let page = status(&[&cluster.addresses[id - 1]]).stdout;
    let row = page
        .lines()
        .find_map(|line| line.trim().strip_prefix(row))?;
    let row = Some(row).filter(|row| !row.contains("none:"))?;
    let (_, rest) = row.split_once(words)?;
    rest.split_whitespace().next()?.parse().ok()
}

fn report(cluster: &Cluster, id: usize) -> Value {
    let text = status(&[&cluster.addresses[id - 1], "--json"]).stdout;
    serde_json::from_str(&text).unwrap_or_default()
}

/// Steps 2 and 3: the entry that the node must apply. `age` is the time since its start.
fn goal(cluster: &Cluster, id: usize, age: Duration) -> Option<usize> {
    let leader = number(cluster, id, "leader", "node")?;
    let follower = &report(cluster, leader)["details"]["followers"][id.to_string()];
    let replied = follower["last_contact_us"]
        .as_u64()
        .map(Duration::from_micros);
    let is_heard = leader == id || replied? < age;
    number(cluster, leader, "log", "to entry").filter(|_| is_heard)
}

/// Steps 2 to 4, for a node that has just started.
fn await_ready(cluster: &Cluster, id: usize) {
    let (clock, mut entry) = (Clock::monotonic(), None);
    let started = clock.now();
    until(|| {
        entry = entry.or_else(|| goal(cluster, id, clock.now().since(started)));
        entry.is_some() && number(cluster, id, "log", "applied to") >= entry
    });
}

#[test]
fn the_steps_wait_for_the_state_of_each_node_in_an_idle_cluster() {
    // Not included at compile time: `cargo verify bugs` builds these tests without the manual.
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/upgrading.md");
    let page = std::fs::read_to_string(path).expect("the manual");
    for words in ["names a leader", "`to entry`", "`replied`", "`applied to`"] {
        assert!(page.contains(words), "the steps lack {words}");
    }
    let mut cluster = Cluster::start(3);
    let (file, value) = (cluster.folder.path().join("value"), "v".repeat(1 << 20));
    fs::write(&file, &value).expect("a file");
    cluster.expect(
        &["put", "a", &format!("--value-file={}", file.display())],
        "",
    );
    cluster.expect(&["transfer", "3"], "node 3 leads\n");
    (1..=3).for_each(|id| await_ready(&cluster, id));
    cluster.run(&["snapshot"]).succeeded();

    for id in 1..=3 {
        let applied = report(&cluster, id)["status"]["applied"].as_u64();
        assert!(applied > Some(0));
        let node = cluster.nodes.remove(0);
        node.signal(Signal::TERM);
        node.ended().succeeded();
        assert_eq!(goal(&cluster, id, Duration::MAX), None, "the node is down");
        cluster.nodes.push(cluster.node(id, 3, &PATIENT));
        await_ready(&cluster, id);
        assert!(report(&cluster, id)["status"]["applied"].as_u64() >= applied);
    }
    cluster.expect(&["append", "a", "w"], "");
    assert!(cluster.run(&["get", "a"]).stdout == value + "w\n");
}
