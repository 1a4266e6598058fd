//! Signals that stop a node.

use std::process::Command;

use biglock_launcher::Signal;

use crate::process::{Program, biglock, until};

const NODE: [&str; 5] = [
    "node",
    "--id=1",
    "--listen=127.0.0.1:0",
    "--peers=1=127.0.0.1:1",
    "--events",
];

/// `timeout` sends two signals, and so does a program that forwards Ctrl-C.
#[test]
fn two_signals_within_a_moment_are_one_orderly_stop() {
    let dir = tempfile::tempdir().expect("a directory");
    for second in [Signal::TERM, Signal::INT, Signal::HUP, Signal::TERM] {
        let node = Program::start_node(biglock(&NODE).arg("--data").arg(dir.path()));
        node.line(&["leadership", "\"leader\":1"]);
        node.signal(Signal::TERM);
        node.signal(second);
        let ended = node.ended();
        ended.succeeded();
        assert!(ended.stdout.contains("\"event\":\"stopped\""), "{ended:?}");
    }
}

#[test]
fn a_later_signal_ends_a_node_that_cannot_stop() {
    let dir = tempfile::tempdir().expect("a directory");
    let (data, trace) = (dir.path().join("data"), dir.path().join("trace"));
    let made = Command::new("mkfifo").arg(&trace).status();
    assert!(made.expect("the command exists").success());
    // The main thread waits for a reader of the trace.
    let mut command = biglock(&NODE);
    command.arg("--data").arg(&data).arg("--trace").arg(&trace);
    biglock_launcher::init_new_directory(&command).expect("a data directory");
    std::fs::remove_file(data.join("lock")).expect("a lock file");
    let mut node = Program::start(&mut command);
    until(|| data.join("lock").exists());
    until(|| {
        let runs = node.is_running();
        if runs {
            node.signal(Signal::TERM);
        }
        !runs
    });
    node.ended()
        .failed_with(&["received SIGTERM: stopping", "exiting at once"]);
}
