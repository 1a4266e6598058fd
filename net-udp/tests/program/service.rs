//! A node as a service of Unix: output that is not read, and `nohup`.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;

use biglock_launcher::{Process, Signal};

use crate::cluster::Cluster;
use crate::process::{Program, biglock, run, until};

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
    let mut command = Command::new("nohup");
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
