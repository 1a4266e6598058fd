//! `biglock node` and `biglock status`.

use std::fs;
use std::net::UdpSocket;
use std::path::Path;
use std::process::Command;

use biglock::raft::{Body, Chunk, HeartbeatRound, Members, Position, SnapshotHead};
use biglock::{Message, NodeId, Term, Time};
use biglock_launcher::Signal;
use biglock_udp::codec;
use serde_json::Value;

use crate::cluster::{Cluster, Silent};
use crate::process::{Program, biglock, run, status, until};

/// The only node of its cluster. The storage flag is missing.
const ALONE: [&str; 4] = [
    "node",
    "--id=1",
    "--listen=127.0.0.1:0",
    "--peers=1=127.0.0.1:1",
];

/// The same node, in memory and with `--events`; also returns its address.
fn single_node(args: &[&str]) -> (Program, String) {
    node_with(&[&["--peers=1=127.0.0.1:1"], args].concat())
}

/// Node 1, in memory and with `--events`; also returns its address.
fn node_with(args: &[&str]) -> (Program, String) {
    let basics = [
        "node",
        "--id=1",
        "--listen=127.0.0.1:0",
        "--memory",
        "--events",
    ];
    let node = Program::start(biglock(&basics).args(args));
    let addr = address(&node);
    (node, addr)
}

fn address(node: &Program) -> String {
    let started: Value = serde_json::from_str(&node.line(&["started"])).expect("JSON");
    started["listen"].as_str().expect("an address").to_string()
}

#[test]
fn a_node_reports_every_change_and_loads_its_vote_again() {
    let dir = tempfile::tempdir().expect("a directory");
    for run in 1..=2 {
        let data = dir.path().join("data");
        let node = durable(&data);
        let (before, now) = (run - 1, run);
        let voted = if before == 0 { "null" } else { "1" };
        node.line(&[
            "loaded",
            &format!("\"term\":{before},\"voted_for\":{voted}"),
        ]);
        node.line(&["durable", &format!("\"term\":{now},\"voted_for\":1")]);
        node.line(&["leadership", &format!("\"term\":{now},\"leader\":1")]);
        node.signal(Signal::TERM);
        let ended = node.ended();
        ended.succeeded();
        assert!(ended.stdout.contains("\"event\":\"stopped\""), "{ended:?}");
        let logged = ended.stderr.split_once(" INFO ").expect("a line").1;
        let lines = Vec::from_iter(logged.lines());
        assert_eq!(lines[0], format!("node 1 leads term {now}"));
        assert!(lines.len() == 2 && lines[1].contains("SIGTERM"), "{logged}");
    }
}

fn durable(data: &Path) -> Program {
    Program::start(&mut on(data))
}

/// The only node of its cluster, with its data in this directory.
fn on(data: &Path) -> Command {
    let mut command = biglock(&ALONE);
    command.args(["--events", "--data"]).arg(data);
    biglock_launcher::init_new_directory(&command).expect("a data directory");
    command
}

/// A node that restarts with fewer peers would acknowledge writes that the others never receive.
#[test]
fn a_data_directory_keeps_the_initial_members() {
    let dir = tempfile::tempdir().expect("a directory");
    let others = Silent::nodes(&[2, 3]);
    let node = Program::start_node(
        biglock(&["node", "--id=1", "--listen=127.0.0.1:0", "--events"])
            .args(["--peers", &others.peers, "--peers=1=127.0.0.1:1"])
            .arg("--data")
            .arg(dir.path()),
    );
    node.signal(Signal::TERM);
    node.ended().succeeded();
    durable(dir.path()).ended().gave_up(&[
        "members 1, 2, 3",
        "`peers` lists the members; node 1 always counts",
    ]);
}

/// A typing error in the only entry, such as 1 for 2, must not begin a cluster of one.
#[test]
fn a_new_node_is_no_cluster_of_one_at_the_address_of_another() {
    let cluster = Cluster::reserve(2);
    let listen = format!("--listen={}", cluster.addresses[0]);
    let other = format!("--peers=1={}", cluster.addresses[1]);
    let data = cluster.dir.path().join("data");
    let data = data.to_str().expect("a plain path");
    let words = [
        "`peers` lists only node 1, at",
        "correct its node ID",
        &format!("--peers 1={}", cluster.addresses[0]),
    ];
    let start = ["node", "--id=1", &listen, &other];
    for command in [
        &["node", "--memory"][..],
        &["init", "--single-node", "--data", data],
    ] {
        let refused = run(&[command, &start[1..]].concat());
        refused.failed_with(&words);
        // Scripts look for these words to learn that such a cluster runs.
        assert!(!refused.stderr.contains("a cluster of one"), "{refused:?}");
    }
    // A node that is known to be alone continues.
    let first = durable(Path::new(data));
    first.line(&["durable"]);
    first.signal(Signal::KILL);
    first.ended();
    let again = Program::start(&mut biglock(&[&start[..], &["--data", data]].concat()));
    again.error_line(&["a cluster of one"]);
    again.signal(Signal::TERM);
    again.ended().succeeded();

    // With other nodes, the address may be that of a router.
    let silent = Silent::nodes(&[2]);
    let more = format!("{other},{}", silent.peers);
    let node = Program::start(&mut biglock(&[
        "node", "--id=1", &listen, &more, "--memory",
    ]));
    node.error_line(&["node 1 of 1, 2 listens on"]);
    node.error_line(&["`peers` lists node 1 at", "correct the entry"]);
}

#[test]
fn a_node_prints_when_it_is_ready_and_its_members() {
    let start = |args: &[&str]| {
        let basics = ["node", "--memory", "--listen=127.0.0.1:0"];
        Program::start(biglock(&basics).args(args))
    };
    // Only the port differs between runs.
    let output = |args: &[&str]| {
        let node = start(args);
        let line = node.error_line(&[" listens on 127.0.0.1:"]);
        let (who, rest) = line
            .split_once(" listens on 127.0.0.1:")
            .expect("the line contains an address");
        assert!(rest.ends_with("; Ctrl-C stops it"), "{line}");
        let addr = format!("127.0.0.1:{}", rest.split(';').next().expect("a port"));
        let page = status(&[&addr]);
        page.succeeded();
        node.signal(Signal::INT);
        let ended = node.ended();
        ended.succeeded();
        assert!(
            ended.stdout.is_empty() && !ended.stderr.contains("WARN"),
            "{ended:?}"
        );
        let (_, who) = who.split_once(" INFO ").expect("a level");
        (who.to_string(), page.stdout)
    };
    let silent = Silent::nodes(&[1, 2, 3]);
    let peers = &format!("--peers={}", silent.peers);
    let (who, page) = output(&["--id=2", peers]);
    assert_eq!(who, "node 2 of 1, 2, 3");
    assert!(page.contains(" 2 of 1, 2, 3\n"), "{page}");
    let (who, page) = output(&["--id=1", "--peers=1=127.0.0.1:1"]);
    assert_eq!(who, "node 1, a cluster of one,");
    assert!(page.contains(" 1, a cluster of one\n"), "{page}");
    let (who, page) = output(&["--id=4", "--join", peers]);
    assert_eq!(who, "node 4, which waits to be added,");
    assert!(page.contains(" 4, which waits to be added\n"), "{page}");
}

#[test]
fn only_one_process_can_use_a_data_directory() {
    let dir = tempfile::tempdir().expect("a directory");
    let first = durable(dir.path());
    first.line(&["started"]);
    let refused = || {
        let path = dir.path().to_str().expect("a plain path");
        let second = durable(dir.path()).ended();
        second.failed_with(&["storage", path, "is in use"]);
    };
    refused();
    fs::remove_file(dir.path().join("lock")).expect("the file exists");
    refused();
}

#[test]
fn status_prints_the_state_of_a_node() {
    let (node, addr) = single_node(&["--cluster=9"]);
    node.line(&["leadership", "\"leader\":1"]);

    let page = status(&[&addr, "--cluster=9"]);
    page.succeeded();
    for words in [
        "role",
        "leader",
        "node 1",
        "voted for",
        "size",
        "commits",
        "threads",
        "election",
        ", 1 status request\n",
    ] {
        assert!(page.stdout.contains(words), "{words:?} is not in {page:?}");
    }

    let json = status(&[&addr, "--cluster=9", "--json"]);
    json.succeeded();
    let report: Value = serde_json::from_str(&json.stdout).expect("JSON");
    assert_eq!(report["status"]["leader"], 1);
    assert_eq!(report["status"]["term"], 1);
    assert!(report["details"]["log_bytes"].as_u64() > Some(0));
    assert_eq!(report["metrics"]["elections_won"], 1);
    assert_eq!(report["disk"]["lacks_room"], false);
    assert_eq!(report["disk"]["abandoned_snapshots"], 0);
    assert_eq!(
        report["details"].get("apply_blocked_us"),
        Some(&Value::Null)
    );
    assert_eq!(report["refuses"], Value::Array(Vec::new()));
    for omitted_while_zero in ["unauthenticated", "replayed"] {
        assert!(!json.stdout.contains(omitted_while_zero), "{json:?}");
    }

    let metrics = status(&[&addr, "--cluster=9", "--metrics"]);
    metrics.succeeded();
    for line in [
        "# TYPE biglock_elections_won_total counter\nbiglock_elections_won_total{node=\"1\"} 1\n",
        "\nbiglock_commit_seconds{node=\"1\",quantile=\"0.5\"} ",
        "\nbiglock_udp_status_requests_total{node=\"1\"} 7\n",
        "\nbiglock_udp_unauthenticated_total{node=\"1\"} 0\n",
        "\nbiglock_udp_replayed_total{node=\"1\"} 0\n",
    ] {
        assert!(
            metrics
                .stdout
                .contains(&line.replace('{', &format!("{{address=\"{addr}\","))),
            "{line:?} is not in {metrics:?}"
        );
    }

    // A node of another cluster does not respond.
    let other = run(&["status", &addr, "--cluster=8", "--timeout-ms=200"]);
    other.exited_with(6, &[&addr, "no answer", "cluster 8"]);

    // The node has received datagrams by now, and still exits without a message.
    node.signal(Signal::INT);
    let ended = node.ended();
    ended.succeeded();
    assert!(!ended.stderr.contains("WARN"), "{ended:?}");
    run(&["status", &addr, "--timeout-ms=200"]).exited_with(6, &[&addr]);
}

#[test]
fn sigquit_prints_what_every_thread_waits_for_and_changes_nothing() {
    let (node, addr) = single_node(&[]);
    node.line(&["leadership", "\"leader\":1"]);
    // After the election, one of the threads still writes and applies the first entry. So this
    // repeats until all threads are idle in two successive dumps.
    let idle = || {
        node.signal(Signal::QUIT);
        node.error_line(&["the node's threads"]);
        let dump = node.error_lines_until(&["datagrams"]);
        let has = |words: [&str; 2]| {
            dump.iter()
                .any(|line| words.iter().all(|word| line.contains(word)))
        };
        has(["status: node 1", "leader in term 1"])
            && has(["election", "waits for the election deadline"])
            && has(["leader", "waits for the next heartbeat"])
            && has(["disk", "waits for something to write"])
            && has(["apply", "waits for committed entries"])
    };
    until(|| idle() && idle());
    // However often it is asked, and over a longer time than signals to stop count as one.
    let mut answers = 0;
    until(|| {
        answers += u32::from(idle());
        answers >= 100
    });
    status(&[&addr]).succeeded();
    node.signal(Signal::TERM);
    node.ended().succeeded();
}

#[test]
fn a_node_can_stop_with_its_standard_input() {
    let (mut node, _) = single_node(&["--exit-with-stdin"]);
    node.close_stdin();
    node.ended().succeeded();
}

#[test]
fn a_node_removes_the_scratch_directory_only_if_its_supervisor_is_gone() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("scratch/node-1");
    let scratch = data.parent().expect("a directory");
    let start = || {
        let mut command = on(&data);
        command
            .args(["--exit-with-stdin", "--scratch"])
            .arg(scratch);
        let node = Program::start(&mut command);
        node.line(&["started"]);
        node
    };
    let node = start();
    node.signal(Signal::TERM);
    node.ended().succeeded();
    assert!(data.exists());

    let mut node = start();
    node.close_stdin();
    node.ended().succeeded();
    assert!(!scratch.exists() && dir.path().exists());
}

#[test]
fn a_node_that_must_stop_prints_the_reason_and_fails() {
    let silent = Silent::nodes(&[2, 3]);
    let (node, addr) = node_with(&["--cluster=5", "--peers", &silent.peers]);
    // Without keys, a forged snapshot is accepted. This one cannot be restored.
    let last = Position {
        term: Term(9),
        index: 5,
    };
    let head = SnapshotHead {
        last,
        time: Time::ZERO,
        members: Members::voting([1, 2, 3].map(NodeId)),
        length: 4,
    };
    let chunk = Chunk {
        last,
        head: Some(head),
        offset: 0,
        bytes: b"junk".as_slice().into(),
    };
    let message = Message {
        from: NodeId(2),
        to: NodeId(1),
        term: Term(9),
        body: Body::InstallSnapshot {
            chunk,
            beat: HeartbeatRound::default(),
        },
    };
    let mut buffer = [0; codec::SAFE_DATAGRAM];
    let datagram = codec::encode_message(&mut buffer, 5, &message).expect("it fits");
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    socket
        .send_to(datagram, &addr)
        .expect("the datagram is sent");
    let ended = node.ended();
    ended.failed_with(&["biglock: node 1: ", "damaged"]);
    let last = ended.stdout.lines().last().unwrap_or_default();
    assert!(
        last.contains("\"event\":\"stopped\"") && last.contains("damaged"),
        "{last}"
    );
}

#[test]
fn rust_log_enables_logging() {
    let logging = |level| {
        let mut command = biglock(&ALONE);
        Program::start(command.arg("--memory").env("RUST_LOG", level))
    };
    for filter in ["biglock=info", "biglock::node::engine=info"] {
        let node = logging(filter);
        node.error_line(&["INFO", "biglock::node::engine: node 1 leads", "term=1"]);
    }

    let bad = logging("biglock=loud").ended();
    bad.gave_up(&["RUST_LOG is \"biglock=loud\"", "write for example"]);
}

#[test]
fn the_deadlock_detector_runs_or_explains_how_to_build_it() {
    if cfg!(feature = "deadlock-detection") {
        let (node, _) = single_node(&["--deadlock-detection"]);
        node.line(&["leadership", "\"leader\":1"]);
        node.signal(Signal::TERM);
        let ended = node.ended();
        ended.succeeded();
        assert_eq!(ended.stderr, "", "there is no deadlock");
    } else {
        let mut command = biglock(&ALONE);
        let ended = Program::start(command.args(["--memory", "--deadlock-detection"])).ended();
        ended.failed_with(&["--features deadlock-detection"]);
    }
}
