//! Warnings appear on standard error in every output mode, and leave standard output as it is.

use biglock_launcher::Signal;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::identity::registered;
use crate::process::{Program, biglock, run, status};

const KEY: &str = "0123456789abcdef0123456789abcdef";

/// Writes a key with quotes to a file. Returns the flag.
fn doubtful_keys(cluster: &Cluster) -> String {
    cluster.key_file("keys", &format!("\"{KEY}\"\n"))
}

#[test]
fn a_node_warns_with_events_and_with_a_filter_for_other_targets() {
    let modes = [
        None,
        Some(""),
        Some("other=off,"),
        Some("other=debug"),
        Some("warn"),
    ];
    for filter in modes {
        let cluster = Cluster::reserve(2);
        let keys = doubtful_keys(&cluster);
        let start = |id: usize| {
            let mut command = cluster.command(id, &cluster.servers(2));
            command.envs(filter.map(|filter| ("RUST_LOG", filter)));
            Program::start_node(command.arg(&keys))
        };
        let nodes = [1, 2].map(start);
        // A node that is removed before it knows its cluster reports that it is no member instead.
        registered(&cluster, 2);
        // The library warns of this while the node runs.
        let servers = format!("--servers={}", cluster.servers(2));
        let remove = ["members", "remove", "2", "--force", "--timeout-ms=30000"];
        let removed = Program::start(biglock(&remove).args([&servers, &keys]));
        removed.ended().succeeded();
        let lines = nodes[1].error_lines_until(&["was removed from the cluster: stop it"]);
        let count = lines
            .iter()
            .filter(|it| it.contains("key 1 has quotes"))
            .count();
        assert_eq!(count, 1, "{filter:?}: {lines:?}");
        let [_first, second] = nodes;
        second.signal(Signal::TERM);
        let events = second.ended().stdout;
        assert!(events.contains("leadership"), "{filter:?}: {events}");
        for line in events.lines() {
            serde_json::from_str::<Value>(line).expect("an event");
        }
    }
}

#[test]
fn a_level_in_the_filter_turns_the_warnings_of_a_running_node_off() {
    for (filter, warns) in [
        ("off", false),
        ("error", false),
        ("other=debug,ERROR", false),
        ("biglock=off", false),
        ("biglock_udp=error", false),
        ("biglock::identity=off", true),
        ("other=off", true),
    ] {
        let cluster = Cluster::reserve(1);
        let (keys, address) = (doubtful_keys(&cluster), &cluster.addresses[0]);
        let mut command = biglock(&["node", "--events", "--memory", "--id=1", &keys]);
        command.args(["--listen", address, "--peers", &cluster.servers(1)]);
        let node = Program::start(command.env("RUST_LOG", filter));
        node.line(&["started"]);
        // The node handles the request without a key before the one that it answers.
        run(&["status", address, "--timeout-ms=100"]).exited_with(6, &["no answer"]);
        status(&[address, &keys]).succeeded();
        node.signal(Signal::TERM);
        let log = node.ended().stderr;
        assert_eq!(log.contains("has no key"), warns, "{filter}: {log}");
    }
}

#[test]
fn a_command_warns_once_beside_its_result() {
    let cluster = Cluster::reserve(1);
    let keys = doubtful_keys(&cluster);
    let _node = cluster.node(1, 1, &[&keys]);
    let servers = format!("--servers={}", cluster.servers(1));
    for command in [
        &["put", "a", "1", &servers][..],
        &["members", &servers],
        &["status", &cluster.addresses[0]],
    ] {
        for filter in ["", "off", "biglock=loud"] {
            let mut command = biglock(command);
            command.args(["--json", &keys, "--timeout-ms=30000"]);
            let ended = Program::start(command.env("RUST_LOG", filter)).ended();
            ended.succeeded();
            serde_json::from_str::<Value>(&ended.stdout).expect("JSON");
            let warning = &ended.stderr;
            assert_eq!(warning.lines().count(), 1, "{ended:?}");
            assert!(warning.starts_with("biglock: "), "{ended:?}");
            assert!(warning.contains("keys: key 1 has quotes"), "{ended:?}");
            assert!(!warning.contains(KEY), "{ended:?}");
        }
    }
}
