//! The files that flags name: pipes, and files that are too long.

use std::fs;

use biglock_launcher::Signal;

use crate::cluster::Cluster;
use crate::process::{Program, biglock, run};

const KEY: &str = "0123456789abcdef0123456789abcdef";
const ALONE: [&str; 5] = [
    "node",
    "--id=1",
    "--listen=127.0.0.1:0",
    "--peers=1=127.0.0.1:1",
    "--memory",
];

/// Starts the program. Its standard input is a pipe with this text.
fn with_input(text: &str, args: &[&str]) -> Program {
    let mut program = Program::start(&mut biglock(args));
    program.write_stdin(text);
    program.close_stdin();
    program
}

#[test]
fn the_key_file_of_a_node_and_of_each_command_may_be_a_pipe() {
    let cluster = Cluster::reserve(1);
    let (at, list) = (&cluster.addresses[0], cluster.servers(1));
    let keys = "--key-file=/dev/stdin";
    let args = [
        "node", "--id=1", "--memory", "--listen", at, "--peers", &list, keys,
    ];
    let node = with_input(KEY, &args);
    node.error_line(&["listens on"]);
    let (servers, moved) = (format!("--servers={list}"), format!("1={at}"));
    for command in [
        &["put", "a", "1", &servers][..],
        &["get", "a", &servers],
        &["members", "move", &moved, &servers],
        &["status", at],
    ] {
        let args = [command, &[keys, "--timeout-ms=30000"]].concat();
        let ended = with_input(KEY, &args).ended();
        ended.succeeded();
        assert_eq!(ended.stderr, "", "{command:?}");
        // A second read would find no key at all.
        let refused = with_input("secret", &args).ended();
        refused.failed_with(&["key 1 has 6 characters"]);
    }
}

#[test]
fn the_settings_and_the_trace_may_be_pipes() {
    let flags = ["--config=/dev/stdin", "--trace=/dev/stdout"];
    let node = with_input("max-datagram = 100", &[&ALONE[..], &flags].concat());
    node.ended().gave_up(&["max_datagram is 100 bytes"]);
    let node = with_input("seed = 1", &[&ALONE[..], &flags].concat());
    node.error_line(&["listens on"]);
    node.line(&["{", "term"]);
    node.signal(Signal::TERM);
    node.ended().succeeded();
}

#[test]
fn an_endless_file_is_refused() {
    let cluster = Cluster::reserve(1);
    let servers = format!("--servers={}", cluster.servers(1));
    for (command, flag) in [
        (&ALONE[..], "--config"),
        (&ALONE[..], "--key-file"),
        (&["get", "a", &servers][..], "--key-file"),
        (&["status", &cluster.addresses[0]][..], "--key-file"),
    ] {
        let ended = run(&[command, &[flag, "/dev/zero"]].concat());
        let status = if flag == "--config" { 78 } else { 1 };
        ended.exited_with(status, &["/dev/zero", "limit of 1 MiB"]);
    }
}

#[test]
fn an_error_in_the_settings_shows_neither_a_long_line_nor_a_key() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    for line in [
        format!("{KEY} ").repeat(1000),
        KEY.into(),
        format!("KEY={KEY}\r\n"),
    ] {
        fs::write(&file, format!("# Another file\n{line}")).expect("a file");
        let ended = Program::start(biglock(&["node", "--config"]).arg(file.path())).ended();
        ended.gave_up(&["is not valid TOML: line 2: "]);
        assert!(!ended.stderr.contains(KEY), "{ended:?}");
    }
}
