//! Nodes that were first started with different `--peers` warn, and their advice repairs them.

use serde_json::{Value, json};

use crate::cluster::{Cluster, PATIENT};
use crate::identity::registered;
use crate::process::{Program, run, status, until};

const WARNING: &str = "the initial member lists differ";

/// Keeps a node from campaigning on its own, so that the test decides who leads.
const PASSIVE: [&str; 3] = [
    "--election-timeout-min-ms=600000",
    "--election-timeout-max-ms=1200000",
    "--check-processes=false",
];

/// Runs a command that must succeed, with only the node `id` in `--servers`. Returns its output.
fn through(cluster: &Cluster, id: usize, args: &[&str]) -> String {
    let servers = format!("--servers={id}={}", cluster.addresses[id - 1]);
    let mut output = String::new();
    // A transfer is refused while a busy machine delays its target.
    until(|| {
        let ended = run(&[args, &[&servers, "--timeout-ms=30000"]].concat());
        output = ended.stdout;
        ended.status.success()
    });
    output
}

/// Follows the warning's advice, and waits until all three nodes have the list of node `right`.
fn repair(cluster: &Cluster, right: usize) {
    through(cluster, right, &["transfer", &right.to_string()]);
    let present = format!("{right}={}", cluster.addresses[right - 1]);
    through(cluster, right, &["members", "move", &present]);
    for address in &cluster.addresses {
        until(|| {
            let report: Value = serde_json::from_str(&status(&[address, "--json"]).stdout).unwrap();
            let status = &report["status"];
            status["members"] == json!([1, 2, 3]) && status["durable"] == true
        });
    }
}

#[test]
fn a_short_list_is_reported_after_each_start_until_it_is_repaired() {
    let cluster = Cluster::reserve(3);
    let [second, _third] = [2, 3].map(|id| cluster.node(id, 3, &PATIENT));
    through(&cluster, 2, &["put", "a", "1"]);
    let start_and_warn = || -> Program {
        let short = cluster.node(1, 2, &PASSIVE);
        short.error_line(&[WARNING, "lacks node 3", "lose acknowledged writes"]);
        short
    };
    let short = start_and_warn();
    registered(&cluster, 3);
    through(&cluster, 1, &["get", "a"]);
    through(&cluster, 1, &["snapshot", "1"]);
    drop(short);
    let short = start_and_warn();

    repair(&cluster, 2);
    drop((short, second));
    let _corrected = cluster.node(1, 3, &PATIENT);
    assert_eq!(through(&cluster, 1, &["get", "a"]), "1\n");
}

#[test]
fn the_warning_survives_an_edit_of_the_peers() {
    let cluster = Cluster::reserve(4);
    let _others = [2, 3, 4].map(|id| cluster.node(id, 4, &PATIENT));
    for count in [3, 4] {
        let short = cluster.node(1, count, &PASSIVE);
        short.error_line(&[WARNING, "lacks node 4"]);
        registered(&cluster, 4);
    }
}

#[test]
fn initial_members_with_join_warn_and_fail_over_after_the_repair() {
    let cluster = Cluster::reserve(3);
    let first = cluster.node(1, 3, &PATIENT);
    let joiners = [2, 3].map(|id| cluster.node(id, 3, &[PATIENT[0], PATIENT[1], "--join"]));
    through(&cluster, 1, &["put", "a", "1"]);
    for joiner in &joiners {
        joiner.error_line(&[WARNING, "--join", "cannot take over"]);
    }
    repair(&cluster, 1);
    drop(first);
    assert_eq!(through(&cluster, 2, &["get", "a"]), "1\n");
}
