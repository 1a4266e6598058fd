//! `biglock demo`: its output, its checks and its cleanup.

use std::fs;
use std::net::UdpSocket;
use std::path::Path;
use std::time::Duration;

use biglock_launcher::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::process::{Program, all_gone, biglock, kill, run, until};

/// Starts a demo of three nodes in a separate temporary directory.
fn demo(args: &[&str]) -> (Program, TempDir) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = biglock(&["demo", "--nodes=3", "--seed=1"]);
    let demo = Program::start(command.args(args).env("TMPDIR", dir.path()));
    (demo, dir)
}

/// The process ids of the nodes, once all have been started.
fn processes(demo: &Program) -> Vec<u32> {
    let started = |node: u32| {
        let line = demo.line(&[&format!("node {node}"), "started: process"]);
        process_in(&line).expect("the line names the process")
    };
    (1..=3).map(started).collect()
}

/// The process id in a line that reports the start or restart of a node.
fn process_in(line: &str) -> Option<u32> {
    let (_, rest) = line.split_once(": process ")?;
    rest.split(',').next()?.parse().ok()
}

fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir)
        .expect("the directory exists")
        .next()
        .is_none()
}

#[test]
fn the_demo_kills_two_leaders_and_reports_both_failovers() {
    let json = tempfile::NamedTempFile::new().expect("a file");
    let path = json.path().to_str().expect("a plain path");
    // With the default timeouts, no leader on a busy machine lasts long enough for a write.
    let (demo, dir) = demo(&[
        "--rounds=2",
        "--election-timeout-min-ms=1000",
        "--election-timeout-max-ms=2000",
        "--heartbeat-ms=200",
        "--json",
        path,
    ]);
    let pids = processes(&demo);
    let ended = demo.ended();
    ended.succeeded();
    for words in [
        "kill -9",
        "LEADS term",
        "restarted on its old store",
        "failover",
        "✓",
    ] {
        assert!(
            ended.stdout.contains(words),
            "{words:?} is not in {ended:?}"
        );
    }
    assert!(
        !ended.stdout.contains('\u{1b}'),
        "no colours without a terminal: {ended:?}"
    );
    all_gone(&pids);
    assert!(is_empty(dir.path()));

    let text = fs::read_to_string(path).expect("the file was written");
    let summary: Value = serde_json::from_str(&text).expect("JSON");
    let failovers = summary["failovers"].as_array().expect("a list");
    assert_eq!(failovers.len(), 2);
    let mut term = 0;
    for (round, failover) in (1..).zip(failovers) {
        let number = |key: &str| failover[key].as_u64().expect("a number");
        assert_eq!(number("round"), round);
        assert!(
            number("old_term") > term,
            "each round begins in a later term: {text}"
        );
        assert!(number("new_term") > number("old_term"), "{text}");
        assert_ne!(number("new_leader"), number("old_leader"), "{text}");
        assert!(failover["ms"].as_f64() > Some(0.0), "{text}");
        term = number("old_term");
    }
    assert!(summary["failover_ms"]["p50"].as_f64() > Some(0.0), "{text}");
    let checked = &summary["checked"];
    assert_eq!(
        checked["processes"], 5,
        "three nodes, and two restarts: {text}"
    );
    assert!(checked["elected"].as_u64() >= Some(3), "{text}");
    assert_eq!(summary["ended_by"], Value::Null);
    assert_eq!(summary.get("kill"), None, "{text}");
    let writes = &summary["writes"];
    assert_eq!(writes["clients"], 3, "{text}");
    for what in ["appends", "swaps", "reads"] {
        assert!(writes[what].as_u64() > Some(0), "{what}: {text}");
    }
    assert!(
        ended
            .stdout
            .contains("none was lost, and none applied twice"),
        "{ended:?}"
    );
}

/// The nodes that each round killed, in the order of the rounds.
fn killed(stdout: &str) -> Vec<Vec<&str>> {
    let kills = stdout
        .lines()
        .filter_map(|line| line.split_once("kill -9 "));
    kills
        .map(|(_, nodes)| nodes.split(", ").collect())
        .collect()
}

#[test]
fn the_demo_kills_random_nodes_and_finds_all_writes() {
    let json = tempfile::NamedTempFile::new().expect("a file");
    let path = json.path().to_str().expect("a plain path");
    let any = ["--kill=any", "--pause-ms=0"];
    let (first, dir) = demo(&[&any[..], &["--rounds=8", "--json", path]].concat());
    let ended = first.ended();
    ended.succeeded();
    assert!(is_empty(dir.path()));
    for words in ["over 8 rounds", "none was lost, and none applied twice"] {
        assert!(
            ended.stdout.contains(words),
            "{words:?} is not in {ended:?}"
        );
    }

    let rounds = killed(&ended.stdout);
    assert_eq!(rounds.len(), 8, "{ended:?}");
    // With this seed, some rounds kill one node and others all.
    for count in [1, 3] {
        let found = rounds.iter().any(|nodes| nodes.len() == count);
        assert!(found, "no round killed {count}: {rounds:?}");
    }
    let text = fs::read_to_string(path).expect("the file was written");
    let summary: Value = serde_json::from_str(&text).expect("JSON");
    let restarts = rounds.concat().len();
    assert_eq!(summary["checked"]["processes"], 3 + restarts, "{text}");
    assert_eq!(summary["kill"], "any", "{text}");

    let (again, _dir) = demo(&[&any[..], &["--rounds=2"]].concat());
    let again = again.ended();
    assert_eq!(
        killed(&again.stdout),
        rounds[..2],
        "the seed repeats the choice"
    );
}

#[test]
fn ctrl_c_leaves_no_process_and_no_file() {
    for signal in [Signal::INT, Signal::TERM] {
        let (demo, dir) = demo(&["--rounds=1000"]);
        let pids = processes(&demo);
        demo.line(&["round 1", "kill -9"]);
        demo.signal(signal);
        let ended = demo.ended();
        assert_eq!(
            ended.status.code(),
            Some(128 + signal.as_raw()),
            "{ended:?}"
        );
        all_gone(&pids);
        assert!(is_empty(dir.path()));
    }
}

#[test]
fn sigkill_leaves_no_process_and_no_file() {
    // While all nodes run, and while one is dead, so that no process uses its data directory. The
    // last case races with the restart of that node.
    let slow = [
        "--pause-ms=0",
        "--election-timeout-min-ms=1500",
        "--election-timeout-max-ms=2000",
    ];
    for (args, line) in [
        (&["--pause-ms=60000"][..], "LEADS term"),
        (&slow, "kill -9 node"),
        (&slow, "after the kill"),
    ] {
        let (demo, dir) = demo(&[&["--rounds=1000"], args].concat());
        let mut pids = processes(&demo);
        demo.line(&[line]);
        demo.signal(Signal::KILL);
        let ended = demo.ended();
        assert_eq!(ended.status.code(), None, "the demo cannot handle SIGKILL");
        // The demo may have restarted the dead node before the signal arrived.
        pids.extend(ended.stdout.lines().filter_map(process_in));
        all_gone(&pids);
        // It may also have died before it reported that restart. The new process then recreates
        // the directory, and removes it again when it stops.
        until(|| is_empty(dir.path()));
    }
}

#[test]
fn a_node_that_exits_by_itself_ends_the_demo() {
    let (demo, dir) = demo(&["--rounds=1000", "--pause-ms=60000"]);
    let pids = processes(&demo);
    demo.line(&["LEADS term"]);
    kill(pids[1], Signal::KILL);
    demo.ended()
        .failed_with(&["node 2 ended by itself", "signal: 9"]);
    all_gone(&pids);
    assert!(is_empty(dir.path()));
}

#[test]
fn a_node_whose_address_is_taken_is_started_again() {
    assert!((0..10).any(|_| takes_the_address_of_a_killed_node()));
}

/// Returns false if a busy machine has let the restarted node get its address first.
fn takes_the_address_of_a_killed_node() -> bool {
    // The address is free from the kill until the next leader is known.
    let slow = [
        "--election-timeout-min-ms=1500",
        "--election-timeout-max-ms=2000",
    ];
    let (demo, dir) = demo(&[&["--rounds=1", "--pause-ms=0"], &slow[..]].concat());
    let started = |node: u64| demo.line(&[&format!("node {node}"), "started: process"]);
    let lines: Vec<String> = (1..=3).map(started).collect();
    let killed = demo.line(&["round 1", "kill -9 node"]);
    let node = killed
        .split("kill -9 node ")
        .nth(1)
        .and_then(|rest| rest.split(',').next());
    let node: usize = node
        .expect("the line names the node")
        .parse()
        .expect("a number");
    let addr = lines[node - 1].split(", ").nth(1).expect("an address");

    let mut ticks = crossbeam_channel::tick(Duration::from_millis(1)).into_iter();
    let taken = ticks.find_map(|_| UdpSocket::bind(addr).ok());
    let next = demo.line(&["again"]);
    if !next.contains("trying again") {
        return false;
    }
    assert!(
        next.contains("ended by itself") && next.contains("cannot listen"),
        "{next}"
    );
    drop(taken);
    demo.line(&["all 3 nodes follow one leader again"]);
    demo.ended().succeeded();
    assert!(is_empty(dir.path()));
    true
}

#[test]
fn sigquit_makes_every_node_print_its_threads() {
    let (demo, _dir) = demo(&["--rounds=1000", "--pause-ms=60000"]);
    processes(&demo);
    demo.line(&["LEADS term"]);
    demo.signal(Signal::QUIT);
    for _ in 1..=3 {
        demo.line(&["prints:", "the node's threads"]);
    }
    demo.signal(Signal::INT);
    assert_eq!(demo.ended().status.code(), Some(130));
}

#[test]
fn invalid_settings_are_refused_before_the_demo_starts() {
    run(&["demo", "--heartbeat-ms=200"]).failed_with(&["heartbeat", "200ms"]);
    let nowhere = run(&["demo", "--json=/nowhere/demo.json"]);
    nowhere.failed_with(&["cannot write /nowhere/demo.json", "an existing directory"]);
    assert_eq!(nowhere.stdout, "", "the demo did not start");
    let two = run(&["demo", "--nodes=2"]);
    assert_eq!(two.status.code(), Some(2), "{two:?}");
    assert!(two.stderr.contains("3..=9"), "{two:?}");
}
