//! The steps of the manual that introduce keys by a rolling restart.

use biglock_launcher::Signal;

use crate::cluster::{Cluster, PATIENT};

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
