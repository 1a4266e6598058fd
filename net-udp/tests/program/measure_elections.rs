//! `biglock measure-elections`.

use biglock_launcher::Signal;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::process::{Program, biglock, run};

/// Three voters, led by node 2.
fn led_by_2() -> Cluster {
    let cluster = Cluster::start(3);
    cluster.expect(&["transfer", "2"], "node 2 leads\n");
    cluster
}

fn json(cluster: &Cluster, args: &[&str]) -> Value {
    let ended = cluster.run(&[args, &["--json"]].concat());
    ended.succeeded();
    serde_json::from_str(&ended.stdout).expect("JSON")
}

#[test]
fn each_voter_leads_in_each_round_and_the_first_leader_leads_last() {
    let cluster = led_by_2();
    let report = json(&cluster, &["measure-elections", "--rounds=2"]);
    assert_eq!([&report["elections"], &report["leader"]], [6, 2]);
    let [median, longest] = ["median_us", "longest_us"].map(|name| report[name].as_u64());
    assert!(Some(0) < median && median <= longest, "{report}");
    for leader in [3, 1, 2, 3, 1, 2] {
        cluster.nodes[0].line(&["leadership", &format!("\"leader\":{leader}")]);
    }
    assert_eq!(json(&cluster, &["members"])["leader"], 2);
    cluster.expect(&["list"], "");

    cluster.run(&["members", "remove", "3"]).succeeded();
    let text = cluster.run(&["measure-elections", "--rounds=1"]).stdout;
    assert!(text.starts_with("2 elections: median "), "{text}");
    assert!(text.ends_with("node 2 leads again\n"), "{text}");
}

#[test]
#[cfg_attr(not(unix), ignore = "needs the signals of Unix")]
fn an_interrupted_measurement_returns_the_leadership() {
    let cluster = led_by_2();
    let led = json(&cluster, &["members"]);
    let status = run(&["status", "--json", &cluster.addresses[1]]).stdout;
    let status: Value = serde_json::from_str(&status).expect("JSON");
    let next_term = status["status"]["term"].as_u64().expect("a term") + 1;
    let servers = format!("--servers={}", cluster.servers(3));
    let command = Program::start(&mut biglock(&[
        "measure-elections",
        "--rounds=1000",
        &servers,
    ]));
    cluster.nodes[0].line(&["leadership", &format!("\"term\":{next_term},")]);
    command.signal(Signal::INT);
    (command.ended()).failed_with(&["interrupted", "node 2 leads again"]);
    assert_eq!(json(&cluster, &["members"]), led);
}

#[test]
fn a_cluster_that_cannot_be_measured_keeps_its_leader() {
    let alone = Cluster::start(1).run(&["measure-elections"]);
    alone.failed_with(&["only one voter", "did not run"]);
    run(&["measure-elections", "--rounds=0"]).misused(&["1..=1000"]);

    let mut cluster = led_by_2();
    let servers = format!("--servers={}", cluster.servers(3));
    drop(cluster.nodes.pop());
    let ended = run(&["measure-elections", &servers, "--timeout-ms=2000"]);
    ended.exited_with(6, &["start node 3", "did not run"]);
    assert_eq!(json(&cluster, &["members"])["leader"], 2);
}
