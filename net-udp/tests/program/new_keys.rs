//! The steps of the manual that introduce and rotate keys.

use biglock_launcher::Signal;

use crate::cluster::{Cluster, PATIENT};
use crate::process::status;

#[test]
fn a_rolling_restart_introduces_keys_and_loses_no_write() {
    let mut cluster = Cluster::start(3);
    let keys = cluster.key_file("keys", "0123456789abcdef0123456789abcdef");
    cluster.expect(&["append", "restarts", "0"], "");
    for id in 1..=3 {
        let node = cluster.nodes.remove(0);
        node.signal(Signal::TERM);
        node.ended().succeeded();
        let node = cluster.node(id, 3, &[PATIENT[0], PATIENT[1], &keys]);
        cluster.nodes.push(node);
        // The clients move with the majority.
        let append = ["append", "restarts", &id.to_string(), &keys];
        cluster.expect(&append[..if id == 1 { 3 } else { 4 }], "");
    }
    for id in ["1", "2", "3"] {
        cluster.run(&["transfer", id, &keys]).succeeded();
        cluster.expect(&["get", "restarts", &keys], "0123\n");
    }
}

#[test]
fn the_log_and_the_status_show_which_keys_a_node_has_loaded() {
    let (old, new) = ("0123456789abcdef".repeat(2), "fedcba9876543210".repeat(2));
    let cluster = Cluster::reserve(1);
    let keys = cluster.key_file("keys", &old);
    let node = cluster.node(1, 1, &[&keys]);
    let own = cluster.key_file("own", &old);
    let shown = || -> Vec<String> {
        let json = status(&[&cluster.addresses[0], &own, "--json"]).stdout;
        let mut json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
        serde_json::from_value(json["keys"].take()).expect("a list")
    };
    let before = shown();
    assert_eq!(before.len(), 1);

    cluster.key_file("keys", &format!("{new}\n{old}"));
    let logged = node.error_line(&["INFO", "reloaded the key file"]);
    cluster.key_file("own", &format!("{old}\n{new}"));
    let after = shown();
    assert!(after.len() == 2 && after[0] != before[0] && after[1] == before[0]);
    let list = after.join(", ");
    assert!(logged.ends_with(&list), "{logged}");
    let page = status(&[&cluster.addresses[0], &own]).stdout;
    let is_row = |line: &str| line.trim().starts_with("keys ") && line.ends_with(&list);
    assert!(page.lines().any(is_row), "{page}");
}
