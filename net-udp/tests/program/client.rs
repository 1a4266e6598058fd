//! The client commands (`biglock put`, `get`, `members` and others) against real nodes.

use std::fs;
use std::net::UdpSocket;

use biglock_launcher::Signal;

use crate::cluster::{Cluster, Silent};
use crate::process::{Program, biglock, run, run_until};

#[test]
fn keys_survive_a_crash_of_all_nodes() {
    let mut cluster = Cluster::start(3);
    cluster.expect(&["put", "a", "1"], "");
    cluster.expect(&["append", "a", "2"], "");
    cluster.expect(&["cas", "b", "new"], "");
    cluster.expect(&["get", "a"], "12\n");
    let wrong = cluster.run(&["cas", "a", "3", "--expect=1"]);
    wrong.exited_with(4, &["nothing was changed", "\"12\""]);
    let wrong = cluster.run(&["cas", "a", "3"]);
    wrong.exited_with(4, &["nothing was changed", "without --expect"]);
    cluster.expect(&["cas", "a", "3", "--expect=12"], "");
    cluster.expect(&["delete", "b"], "");
    cluster
        .run(&["get", "b"])
        .exited_with(3, &["key \"b\" does not exist"]);
    // From here on, the log of one node begins with a snapshot.
    let taken = cluster.run(&["snapshot", "2"]);
    taken.succeeded();
    assert!(taken.stdout.contains("node 2: to entry"), "{taken:?}");
    let one = format!("--servers=1={}", cluster.addresses[0]);
    let taken = run(&["snapshot", "3", &one]);
    taken.succeeded();
    assert!(taken.stdout.contains("node 3: to entry"), "{taken:?}");
    run(&["snapshot", "9", &one])
        .failed_with(&["node 9 is not a member", "the members are 1, 2, 3"]);

    for node in cluster.nodes.drain(..) {
        node.signal(Signal::KILL);
        node.ended();
    }
    for id in 1..=3 {
        let node = cluster.node(id, 3, &[]);
        cluster.nodes.push(node);
    }
    cluster.expect(&["get", "a"], "3\n");
}

#[test]
fn put_takes_its_value_from_a_file_or_a_pipe() {
    let (cluster, dir) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let file = dir.path().join("value");
    let flag = format!("--value-file={}", file.display());
    cluster
        .run(&["put", "a", &flag])
        .failed_with(&["cannot read the value from", "value"]);
    fs::write(&file, b"\xff\n").unwrap();
    cluster.expect(&["put", "a", &flag], "");
    cluster.expect(
        &["get", "a", "--json"],
        "{\"key\":\"a\",\"value\":[255,10]}\n",
    );
    cluster
        .run(&["put", "a", "both", &flag])
        .misused(&["--value-file"]);
    cluster.run(&["put", "a"]).misused(&["VALUE"]);
    fs::File::create(&file).unwrap().set_len(1 << 30).unwrap();
    cluster
        .run(&["put", "a", &flag])
        .failed_with(&["longer than 16 MiB"]);

    let servers = format!("--servers={}", cluster.addresses[0]);
    let mut put = Program::start(&mut biglock(&["put", "a", "--value-file=-", &servers]));
    put.write_stdin("two\nlines");
    put.close_stdin();
    put.ended().succeeded();
    cluster.expect(&["get", "a"], "two\nlines\n");
}

/// Until there is a leader, a restarted node does not know which entries are committed.
#[test]
fn a_snapshot_right_after_a_start_waits_for_the_state() {
    let mut cluster = Cluster::start(1);
    cluster.expect(&["put", "a", "1"], "");
    let node = cluster.nodes.remove(0);
    node.signal(Signal::KILL);
    node.ended();
    let slow = [
        "--election-timeout-min-ms=1000",
        "--election-timeout-max-ms=2000",
    ];
    let node = cluster.node(1, 1, &slow);
    cluster.nodes.push(node);
    let taken = cluster.run(&["snapshot"]);
    taken.succeeded();
    assert!(!taken.stdout.contains("entry 0"), "{taken:?}");
    // This node has nothing that a snapshot could contain.
    let waits = cluster.node(2, 1, &["--join"]);
    let two = format!("--servers=2={}", cluster.addresses[1]);
    let nothing = "it has applied no entry yet";
    run_until(&["snapshot", &two, "--timeout-ms=200"], nothing).exited_with(6, &[nothing]);
    drop(waits);
}

/// Longer than a datagram, and as long as the system permits for an argument of a program.
#[test]
fn long_values_are_written_and_read() {
    let cluster = Cluster::start(1);
    let long = |bytes: usize| "x".repeat(bytes);
    for bytes in [1000, 1200, 3000, 120_000] {
        cluster.expect(&["put", "k", &long(bytes)], "");
        cluster.expect(&["get", "k"], &(long(bytes) + "\n"));
    }
    cluster.expect(&["append", "k", &long(100_000)], "");
    cluster.expect(&["get", "k"], &(long(220_000) + "\n"));
    let tiny = cluster.run(&["get", "k", "--max-datagram=100"]);
    tiny.failed_with(&["max_datagram is 100 bytes", "1200"]);
}

#[test]
fn a_node_is_added_leads_and_another_is_removed() {
    let mut cluster = Cluster::start(3);
    cluster.expect(&["put", "a", "1"], "");
    let four = format!("4={}", cluster.addresses[3]);
    let early = run(&[
        "members",
        "add",
        &four,
        &format!("--servers={}", cluster.servers(3)),
        "--timeout-ms=2000",
    ]);
    early.exited_with(6, &["cannot add node 4", "--join --id 4"]);
    // With the address of another node, nothing is added.
    let wrong = format!("4={}", cluster.addresses[2]);
    let wrong = cluster.run(&["members", "add", &wrong]);
    wrong.failed_with(&["node 3 listens on this address"]);

    // A node of another cluster with the same node numbers would ignore this leader.
    let listen = format!("--listen={}", cluster.addresses[3]);
    let others = Silent::nodes(&[1, 2]);
    let elsewhere = ["node", "--id=4", "--memory", "--peers", &others.peers];
    let foreign = Program::start(biglock(&elsewhere).args([&listen, "--events"]));
    foreign.line(&["started"]);
    let refused = cluster.run(&["members", "add", &four]);
    refused.failed_with(&["already has members, from another cluster", "--join"]);
    foreign.signal(Signal::KILL);
    foreign.ended();

    // The command starts before the node does, and waits for it.
    let servers = format!("--servers={}", cluster.servers(3));
    let add = ["members", "add", &four, &servers, "--timeout-ms=30000"];
    let added = Program::start(&mut biglock(&add));
    let joined = cluster.node(4, 3, &["--join"]);
    let added = added.ended();
    added.succeeded();
    let line = added.stdout.lines().last().unwrap_or_default();
    assert!(
        line.contains(&cluster.addresses[3]) && line.contains("voter"),
        "{added:?}"
    );
    let again = cluster.run(&["members", "add", &four]);
    again.succeeded();
    assert!(
        again.stderr.contains("node 4 is already a voter"),
        "{again:?}"
    );
    let moved = cluster.run(&["members", "add", "4=127.0.0.1:9"]);
    moved.failed_with(&[
        "already a member, at",
        &cluster.addresses[3],
        "move 4=127.0.0.1:9",
    ]);
    cluster.nodes.push(joined);

    cluster.expect(&["transfer", "4"], "node 4 leads\n");
    cluster
        .run(&["transfer", "9"])
        .failed_with(&["node 9 is not a member", "the members are 1, 2, 3, 4"]);
    let unknown = cluster.run(&["members", "remove", "9"]);
    unknown.succeeded();
    assert!(
        unknown
            .stderr
            .contains("node 9 is not a member: it was already removed"),
        "{unknown:?}"
    );
    assert_eq!(unknown.stdout.lines().count(), 4, "{unknown:?}");
    let removed = cluster.run(&["members", "remove", "1"]);
    removed.succeeded();
    assert!(!removed.stdout.contains("node 1 "), "{removed:?}");
    cluster.expect(&["get", "a"], "1\n");

    // A removed node cannot return, with its data directory or without.
    let one = cluster.nodes.remove(0);
    one.signal(Signal::KILL);
    one.ended();
    let add = |cluster: &Cluster| {
        let servers = format!("--servers=4={}", cluster.addresses[3]);
        let one = format!("1={}", cluster.addresses[0]);
        run(&["members", "add", &one, &servers, "--timeout-ms=30000"])
    };
    let old = cluster.node(1, 3, &[]);
    let back = add(&cluster);
    back.failed_with(&[
        "before it was removed",
        "so keep it",
        "a new --data directory",
    ]);
    back.failed_with(&["an --id that this cluster has never used"]);
    old.signal(Signal::KILL);
    old.ended();
    fs::remove_dir_all(cluster.dir.path().join("1")).expect("the node has stopped");
    let _new = cluster.node(1, 3, &["--join"]);
    add(&cluster).failed_with(&["node 1 was a member before", "has never used"]);
}

/// One of three nodes is dead. Without one of the other two, the cluster could not commit anything,
/// not even the removal.
#[test]
fn a_voter_that_the_quorum_needs_is_not_removed() {
    let mut cluster = Cluster::start(3);
    cluster.expect(&["put", "a", "1"], "");
    let dead = cluster.nodes.remove(2);
    dead.signal(Signal::KILL);
    dead.ended();
    for needed in ["1", "2"] {
        let removed = cluster.run(&["members", "remove", needed]);
        removed.failed_with(&[
            &format!("cannot remove node {needed}"),
            "2 of the 2 remaining voters must reply, but node 3 did not",
            "or force the change at the risk of stopping the cluster (--force)",
        ]);
    }
    cluster.expect(&["put", "a", "2"], "");
    let removed = cluster.run(&["members", "remove", "3"]);
    removed.succeeded();
    assert_eq!(removed.stdout.lines().count(), 2, "{removed:?}");
    // Both other nodes respond, and one of them is enough.
    cluster.run(&["members", "remove", "2"]).succeeded();
    cluster.expect(&["get", "a"], "2\n");
    // The leader refuses to remove the last voter.
    let last = cluster.run(&["members", "remove", "1"]);
    last.failed_with(&["cannot remove node 1"]);
}

#[test]
fn a_cluster_that_cannot_be_reached_is_reported() {
    run(&["get", "a"]).failed_with(&["--servers 1=127.0.0.1:7001"]);
    // A socket that is connected to itself keeps the port, and rejects datagrams from all other
    // sockets.
    let deaf = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    let addr = deaf.local_addr().expect("an address");
    deaf.connect(addr).expect("it can be connected");
    let servers = format!("--servers=1={addr}");
    let put = run(&["put", "a", "1", &servers, "--timeout-ms=200"]);
    put.exited_with(6, &["cannot put \"a\"", "no node responded", "check that"]);
    assert!(
        !put.stderr.contains("may have run"),
        "no session was opened: {put:?}"
    );
}

#[test]
fn an_invalid_number_address_or_time_is_refused_with_an_example() {
    let servers = "--servers=1=127.0.0.1:7001";
    let get = |servers: &str| run(&["get", "a", servers]);
    get("--servers=1:127.0.0.1:1").misused(&["is not of the form ID=ADDR", "2=127.0.0.1:7002"]);
    get("--servers=0=127.0.0.1:1").misused(&["node IDs start at 1"]);
    get("--servers=one=127.0.0.1:1").misused(&["a node ID is expected"]);
    get("--servers=1=localhost").misused(&["has no port", "an IP address or a host name"]);
    get("--servers=1=10.0.0.300:1").misused(&["names no possible host"]);
    get("--servers=1=127.0.0.1:1,").misused(&["entry 2 of 2", "remove a comma"]);
    get("--servers=1=127.0.0.1:1,2").misused(&["entry 2 of 2: \"2\" is not of the form"]);
    get("--servers=1=0.0.0.0:1").failed_with(&["other nodes cannot send to 0.0.0.0:1"]);
    let add = ["members", "add", "4=127.0.0.1:0", servers];
    run(&add).misused(&["other nodes cannot send to 127.0.0.1:0"]);
    get("--servers=1=127.0.0.1:1,1=127.0.0.1:2").failed_with(&["node 1 is listed twice"]);
    get("--servers=1=127.0.0.1:1,2=127.0.0.1:1").failed_with(&["have the same address"]);
    run(&["status", "foo"]).misused(&["\"foo\" has no port", "127.0.0.1:7001"]);
    run(&["node", "--id=1", "--memory", "--listen=localhost:7001"])
        .misused(&["an IP address with a port is expected", "127.0.0.1:7001"]);
    for args in [["ready", servers], ["status", "1=127.0.0.1:7001"]] {
        run(&args).misused(&["by its address alone", "`biglock status 127.0.0.1:7001`"]);
    }
    for args in [
        &["transfer", "foo", servers][..],
        &["snapshot", "foo", servers],
        &["members", "remove", "foo", servers],
        &["node", "--id=foo"],
    ] {
        run(args).misused(&["a node ID is expected: write for example 2"]);
    }
    run(&["transfer", "0", servers]).misused(&["node IDs start at 1"]);
    for args in [
        &["get", "a", servers, "--timeout-ms=0"][..],
        &["status", "127.0.0.1:7001", "--timeout-ms=0"],
    ] {
        run(args).misused(&["the timeout must be greater than 0, for example 1000"]);
    }
    run(&["get", "a", servers, "--timeout-ms=1s"]).misused(&["a number of milliseconds"]);
}

#[test]
fn a_node_that_is_down_does_not_prevent_snapshots_of_the_others() {
    let mut cluster = Cluster::start(3);
    cluster.expect(&["put", "a", "1"], "");
    let servers = format!("--servers={}", cluster.servers(3));
    cluster.nodes.remove(0);
    let taken = run(&["snapshot", &servers, "--timeout-ms=2000"]);
    taken.exited_with(6, &["cannot take a snapshot of node 1"]);
    let nodes = taken
        .stdout
        .lines()
        .filter_map(|line| line.split(':').next());
    assert_eq!(nodes.collect::<Vec<_>>(), ["node 2", "node 3"], "{taken:?}");
}

#[test]
fn a_snapshot_needs_neither_a_majority_nor_node_ids_in_the_list() {
    let mut cluster = Cluster::start(3);
    cluster.expect(&["put", "a", "1"], "");
    let [down, _, survivor, _] = cluster.addresses.as_slice() else {
        panic!("three addresses and a spare one");
    };
    let ask = |args: &[&str], servers: &str| {
        run(&[args, &["--servers", servers, "--timeout-ms=30000"]].concat())
    };
    // After a read, the node has applied the write.
    ask(&["get", "a"], survivor).succeeded();
    cluster.nodes.drain(..2);

    let name = survivor.replace("127.0.0.1", "localhost");
    for (args, servers) in [
        (&["snapshot"][..], survivor),
        (&["snapshot"], &name),
        (&["snapshot", "3"], survivor),
        (&["snapshot", "3"], &format!("{down},{name}")),
        (&["snapshot", "3"], &format!("1={down},{survivor}")),
    ] {
        let taken = ask(args, servers);
        taken.succeeded();
        assert!(taken.stdout.starts_with("node 3: to entry"), "{taken:?}");
    }
}

#[test]
fn nodes_and_commands_share_a_key_file() {
    let mut cluster = Cluster::reserve(2);
    let good = cluster.key_file("keys", "# shared\n0123456789abcdef0123456789abcdef\n");
    let other = cluster.key_file("other", "fedcba9876543210fedcba9876543210\n");
    let short = cluster.key_file("short", "secret\n");
    for id in 1..=2 {
        let node = cluster.node(id, 2, &[&good]);
        cluster.nodes.push(node);
    }
    cluster.expect(&["put", "a", "1", &good], "");
    cluster.expect(&["get", "a", &good], "1\n");
    cluster.run(&["members", "remove", "2", &good]).succeeded();

    let at = &cluster.addresses[0];
    run(&["status", at, &good, "--timeout-ms=30000"]).succeeded();
    for wrong in [
        &["status", at, "--timeout-ms=100"][..],
        &["status", at, &other],
    ] {
        run(wrong).exited_with(6, &["no answer", "has the same keys"]);
    }
    let servers = format!("--servers=1={at}");
    run(&["get", "a", &servers, "--timeout-ms=200"])
        .exited_with(6, &["no node responded", "the keys are correct"]);
    run(&["get", "a", &servers, &short]).failed_with(&["key 1 has 6 characters", "biglock keygen"]);
    let status = run(&["status", at, &good, "--timeout-ms=30000"]);
    assert!(status.stdout.contains("not authenticated"), "{status:?}");

    let node = [
        "node",
        "--id=3",
        "--listen=127.0.0.1:0",
        "--memory",
        "--peers=3=127.0.0.1:1",
    ];
    run(&[&node[..], &[&short]].concat()).gave_up(&["key 1 has 6 characters"]);
    run(&[&node[..], &["--key-file=/nowhere/keys"]].concat())
        .failed_with(&["cannot read the key file /nowhere/keys"]);
}
