//! A node as a service of Unix: output that is not read, `nohup`, and the systemd unit.

use std::fs::{self, Permissions};
use std::io::Write;
use std::net::UdpSocket;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::process::Command;

use biglock_launcher::{Process, Signal, isolated_command};

use crate::cluster::Cluster;
use crate::process::{Ended, Program, biglock, run, until};

/// The arguments of the only node of a cluster, and the flag for its clients.
fn single_node() -> ([String; 6], String) {
    let address = &Cluster::reserve(1).addresses[0];
    let (listen, peers) = (
        format!("--listen={address}"),
        format!("--peers=1={address}"),
    );
    let node = ["node", "--id=1", "--memory", "--events", &listen, &peers];
    (node.map(Into::into), format!("--servers=1={address}"))
}

#[test]
fn a_node_serves_and_stops_while_its_output_is_full() {
    // As the journal of systemd, it is a socket.
    let (mut output, _unread) = UnixStream::pair().expect("a socket");
    output.set_nonblocking(true).expect("a socket");
    while output.write(b".").is_ok() {}
    output.set_nonblocking(false).expect("a socket");
    let end = || OwnedFd::from(output.try_clone().expect("a descriptor"));
    let (node, servers) = single_node();
    let mut command = biglock(&[]);
    command.args(node).env("RUST_LOG", "debug");
    let mut node = Process::start(command.stdout(end()).stderr(end())).expect("the program starts");

    run(&["put", "key", "value", &servers, "--timeout-ms=30000"]).succeeded();
    node.signal(Signal::QUIT).expect("it runs");
    node.signal(Signal::TERM).expect("it runs");
    until(|| node.ended().is_some());
    assert!(node.wait().expect("a child").success());
}

#[test]
fn a_node_under_nohup_outlives_its_terminal() {
    let (node, servers) = single_node();
    let mut command = isolated_command("nohup");
    let node = Program::start(command.arg(env!("CARGO_BIN_EXE_biglock")).args(node));
    node.line(&["started"]);
    node.signal(Signal::HUP);
    // A node that stops would not handle this signal, which follows.
    node.signal(Signal::QUIT);
    node.error_line(&["datagrams:"]);
    run(&["put", "key", "value", &servers, "--timeout-ms=30000"]).succeeded();
    node.signal(Signal::TERM);
    node.ended().succeeded();
}

/// Whether the shipped unit starts a node again after this exit.
fn is_restarted(ended: &Ended) -> bool {
    let unit = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/biglock.service");
    let unit = fs::read_to_string(unit).expect("the unit");
    let value = |key| {
        unit.lines()
            .find_map(|line| line.strip_prefix(key))
            .expect(key)
    };
    assert_eq!(
        [value("Restart="), value("StartLimitIntervalSec=")],
        ["always", "0"]
    );
    let code = ended.status.code().expect("an exit status").to_string();
    !value("RestartPreventExitStatus=")
        .split(' ')
        .any(|it| it == code)
}

#[test]
fn a_signal_that_stops_a_node_is_logged_and_the_unit_restarts_the_node() {
    for (signal, name) in [
        (Signal::HUP, "SIGHUP"),
        (Signal::INT, "SIGINT"),
        (Signal::TERM, "SIGTERM"),
    ] {
        // The tests themselves may run under `nohup`.
        let mut shell = Command::new("sh");
        if signal == Signal::HUP
            && shell
                .args(["-c", "kill -s HUP $$"])
                .status()
                .unwrap()
                .success()
        {
            continue;
        }
        let node = Program::start(biglock(&[]).args(single_node().0));
        node.line(&["started"]);
        node.signal(signal);
        let ended = node.ended();
        ended.exited_with(0, &[&format!("received {name}: stopping")]);
        assert!(is_restarted(&ended));
    }
}

#[test]
fn the_unit_gives_up_only_if_a_retry_cannot_help() {
    let cluster = Cluster::reserve(1);
    let dir = cluster.dir.path();
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    let in_use = format!("listen = '{}'", socket.local_addr().expect("an address"));
    cluster.key_file("short", "secret");
    cluster.key_file("empty", "");
    cluster.key_file("exposed", &"k".repeat(32));
    fs::set_permissions(dir.join("exposed"), Permissions::from_mode(0o644)).expect("a file");
    for (line, words, is_retried) in [
        ("id = 0", "node IDs start at 1", false),
        ("not TOML", "not valid TOML", false),
        ("max-datagram = 100", "max_datagram", false),
        ("key-file = 'short'", "6 characters", false),
        ("key-file = 'empty'", "has no key", true),
        ("key-file = 'exposed'", "chmod 600", true),
        ("key-file = 'missing'", "cannot read the key file", true),
        ("data = 'unmounted'", "volume is mounted", true),
        ("listen = '[fe80::1%absent0]:1'", "interface", true),
        ("peers = ['1=[fe80::1%absent0]:1']", "cannot resolve", true),
        (&in_use, "cannot listen", true),
    ] {
        let usual = [
            "id = 1",
            "listen = '127.0.0.1:0'",
            "peers = ['1=127.0.0.1:1']",
            "memory = true",
        ];
        let key = line
            .split(' ')
            .next()
            .expect("a word")
            .replace("data", "memory");
        let mut lines = Vec::from_iter(usual.into_iter().filter(|it| !it.starts_with(&key)));
        lines.push(line);
        fs::write(dir.join("node.toml"), lines.join("\n")).expect("a file");
        let mut command = biglock(&["node", "--config=node.toml"]);
        let ended = Program::start(command.current_dir(dir)).ended();
        ended.exited_with(if is_retried { 1 } else { 78 }, &[words]);
        assert_eq!(is_restarted(&ended), is_retried, "{line}");
    }
    assert!(is_restarted(&run(&["node", "--config=/nowhere/node.toml"])));
    assert!(!is_restarted(&run(&["node", "--no-such-flag"])));
}

/// A limit on the size of files stands for a full disk.
#[test]
fn the_unit_restarts_a_node_that_cannot_write() {
    let cluster = Cluster::reserve(1);
    let node = cluster.command(1, &cluster.servers(1));
    biglock_launcher::init_new_directory(&node).expect("a data directory");
    let mut shell = isolated_command("sh");
    shell.args(["-c", "trap '' XFSZ; ulimit -f 0; exec \"$0\" \"$@\""]);
    let ended = Program::start(shell.arg(node.get_program()).args(node.get_args())).ended();
    ended.failed_with(&["File too large"]);
    assert!(is_restarted(&ended));
}
