//! The largest value of each numeric flag, and of each number in the settings file.

use std::fs;

use biglock_launcher::Signal;
use biglock_udp::codec::MAX_DATAGRAM;

use crate::cluster::{Cluster, PATIENT};
use crate::process::{Program, biglock, run, until};

const MAX: u64 = u64::MAX;

const TIMES: [(&str, u64); 4] = [
    ("election-timeout-max-ms", MAX),
    ("election-timeout-min-ms", MAX),
    ("heartbeat-ms", MAX / 2),
    ("lease-ms", MAX / 10 * 9),
];

fn flag((name, value): (&str, u64)) -> String {
    format!("--{name}={value}")
}

/// Node 2 would never start an election, so the others keep ordinary timeouts and hand over to it.
#[test]
fn a_node_and_its_clients_work_with_the_largest_values() {
    for is_in_file in [false, true] {
        let cluster = Cluster::reserve(3);
        let (number, timeout) = (flag(("cluster", MAX)), flag(("timeout-ms", MAX)));
        let _others = [1, 3].map(|id| cluster.node(id, 3, &[PATIENT[0], PATIENT[1], &number]));
        // The first election needs the vote of node 2, which an endless lease would withhold.
        let initial_member = cluster.node(2, 3, &[PATIENT[0], PATIENT[1], &number]);
        run(&[
            "members",
            "--servers",
            &cluster.servers(3),
            &number,
            &timeout,
        ])
        .succeeded();
        drop(initial_member);
        let datagram = ("max-datagram", MAX_DATAGRAM as u64);
        let others = [
            ("cluster", MAX),
            ("seed", MAX),
            ("probe-port", 65_535),
            datagram,
        ];
        let (settings, servers) = (TIMES.into_iter().chain(others), cluster.servers(3));
        let mut command = cluster.command(2, &servers);
        if is_in_file {
            let path = cluster.dir.path().join("node.toml");
            let lines = settings.map(|(name, value)| format!("{name} = {value}\n"));
            fs::write(&path, String::from_iter(lines)).unwrap();
            command.arg("--config").arg(path);
        } else {
            command.args(settings.map(flag));
        }
        let mut second = Program::start_node(&mut command);

        let common = ["--servers", &servers, &number, &timeout, &flag(datagram)];
        let client = |args: &[&str]| run(&[args, &common].concat());
        client(&["put", "key", "1"]).succeeded();
        // On a busy machine, the leader may find node 2 unresponsive.
        until(|| client(&["transfer", "2"]).status.success());
        client(&["list", &flag(("limit", usize::MAX as u64))]).succeeded();
        client(&["snapshot"]).succeeded();
        let backup = cluster.dir.path().join("backup");
        let wait = flag(("snapshot-timeout-ms", MAX));
        client(&["backup", backup.to_str().unwrap(), &wait]).succeeded();
        client(&["transfer", &MAX.to_string()]).failed_with(&["is not a member"]);
        run(&["status", &cluster.addresses[1], &number, &timeout]).succeeded();
        assert!(second.is_running());
    }
}

#[test]
fn the_demo_starts_with_the_largest_values() {
    let others = [("seed", MAX), ("pause-ms", MAX), ("rounds", 100_000)];
    let flags = TIMES.into_iter().chain(others).map(flag);
    let demo = Program::start(biglock(&["demo", "--nodes=3"]).args(flags));
    demo.line(&["node 3", "started: process"]);
    demo.signal(Signal::INT);
    let ended = demo.ended();
    assert!(!ended.stderr.contains("panicked"), "{ended:?}");
}

#[test]
fn a_large_value_is_accepted_while_a_member_is_down() {
    let mut cluster = Cluster::start(3);
    cluster.expect(&["put", "small", "1"], "");
    let value = "x".repeat(100_000);
    drop(cluster.nodes.pop());
    cluster.expect(&["put", "before", &value], "");

    cluster.nodes.clear();
    let restart = |id| cluster.node(id, 3, &crate::cluster::PATIENT);
    cluster.nodes = vec![restart(1), restart(2)];
    cluster.expect(&["put", "after", &value], "");
    cluster.expect(&["get", "before"], &format!("{value}\n"));
}
