//! Invalid settings of `biglock node`, and the precedence of flags over the file.

use std::fs;

use tempfile::TempDir;

use crate::cluster::Silent;
use crate::process::{Program, biglock, run};

const GOOD: &str = "id = 1\nlisten = \"127.0.0.1:0\"\nmemory = true\n";
const PEERS: &str = "peers = [\"1=127.0.0.1:1\"]\n";

/// Writes a settings file. It is deleted when the directory is dropped.
fn file(text: impl AsRef<[u8]>) -> (TempDir, String) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("node.toml");
    fs::write(&path, text).expect("a file");
    let path = path.to_str().expect("a plain path").to_string();
    (dir, path)
}

#[test]
fn an_error_in_the_file_names_the_file_the_key_and_a_remedy() {
    let cases: &[(&str, &[&str])] = &[
        (
            "hartbeat-ms = 30",
            &["line 5: unknown field `hartbeat-ms`", "heartbeat-ms"],
        ),
        (
            "heartbeat-ms = \"fast\"",
            &["line 5, in `heartbeat-ms`", "\"fast\", expected u64"],
        ),
        (
            "# a comment\nheartbeat-ms = -1",
            &["line 6, in `heartbeat-ms`", "`-1`"],
        ),
        (
            "heartbeat_ms = 30",
            &["unknown field `heartbeat_ms`", "`heartbeat-ms`"],
        ),
        ("[node]\ncluster = 2", &["line 5: unknown field `node`"]),
        ("heartbeat-ms = 100", &["heartbeat", "100ms"]),
        ("lease-ms = 140", &["a lease of 140ms is too long"]),
        (
            "lease-ms = 100\ncheck-quorum = false",
            &["a lease needs check_quorum"],
        ),
        ("election-timeout-min-ms = 400", &["400ms", "300ms"]),
        (
            "peers = [\"2:127.0.0.1:7002\"]",
            &["`peers`", "for example 2=127.0.0.1:7002"],
        ),
        (
            "peers = \"2=127.0.0.1:7002\"",
            &["line 4, in `peers`", "expected a sequence"],
        ),
        (
            "peers = [\n  \"2=127.0.0.1:1\",\n  3,\n]",
            &["line 6, in `peers`", "`3`, expected a string"],
        ),
        (
            "peers = [\n  \"2=127.0.0.1:1\",\n  \"\",\n]",
            &["line 6, in `peers`: \"\" is not of the form"],
        ),
        (
            "peers = [\"2=127.0.0.1:1\", \"2=127.0.0.1:2\"]",
            &[
                "`peers`",
                "node 2 is listed twice, as entry 1, 2=127.0.0.1:1,",
            ],
        ),
        // This node would be a cluster of one, or one of two.
        (
            "peers = [\"1=127.0.0.1:1\", \"1=127.0.0.1:2\"]",
            &["node 1 is listed twice"],
        ),
        (
            "peers = [\"1=127.0.0.1:2\", \"2=127.0.0.1:2\"]",
            &["node 1 and node 2 have the same address"],
        ),
        (
            "peers = [\"2=127.0.0.1:1\", \"3=127.0.0.1:1\"]",
            &["node 2 and node 3 have the same address, 127.0.0.1:1"],
        ),
        ("peers = [\"0=127.0.0.1:1\"]", &["node IDs start at 1"]),
        (
            "peers = [\"2=127.0.0.1:0\"]",
            &["other nodes cannot send to 127.0.0.1:0"],
        ),
        ("data = \"x\"", &["`data` and `memory` exclude each other"]),
        (
            "election-timeout-max-ms = 0",
            &["150ms, is longer than the maximum"],
        ),
        ("data = \"\"", &["line 5, in `data`: the path is empty"]),
        (
            "pre-vote = 1",
            &["line 5, in `pre-vote`", "expected a boolean"],
        ),
        ("id 1", &["is not valid TOML", "line 5"]),
        (
            "data = “x”",
            &["line 5, column 8", "U+201C", "write a straight quote"],
        ),
        ("join = true", &["`peers` is missing", "to join"]),
        ("join = 1", &["line 4, in `join`", "expected a boolean"]),
        ("max-datagram = -1", &["line 5, in `max-datagram`", "`-1`"]),
    ];
    for (line, words) in cases {
        let has_peers = line.starts_with("peers") || line.starts_with("join");
        let peers = if has_peers { "" } else { PEERS };
        let (_dir, path) = file(format!("{GOOD}{peers}{line}\n"));
        let ended = run(&["node", "--config", &path]);
        ended.gave_up(&[&path]);
        ended.gave_up(words);
    }
}

#[test]
fn a_file_is_read_in_each_encoding_of_unicode_and_refused_in_others() {
    let text = format!("# Zürich\n{GOOD}{PEERS}").replace('\n', "\r\n");
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [
        text.clone().into_bytes(),
        format!("\u{feff}{text}").into_bytes(),
        utf16(&format!("\u{feff}{text}")),
        (format!("\u{feff}{text}")
            .encode_utf16()
            .flat_map(u16::to_be_bytes))
        .collect(),
    ] {
        let (_dir, path) = file(&bytes);
        let node = Program::start(&mut biglock(&["node", "--events", "--config", &path]));
        node.line(&["started", "\"node\":1"]);
    }
    let latin_1: Vec<u8> = text.chars().map(|c| c as u8).collect();
    let marked = format!("\u{feff}{GOOD}");
    let utf32 = marked.chars().flat_map(|c| u32::from(c).to_le_bytes());
    for bytes in [latin_1, utf16(GOOD), utf32.collect()] {
        let (_dir, path) = file(&bytes);
        run(&["node", "--config", &path]).gave_up(&[&path, "save it as UTF-8"]);
    }
    let (dir, _) = file("");
    let path = dir.path().to_str().expect("a plain path");
    run(&["node", "--config", path]).gave_up(&[path, "check the path after --config"]);
}

/// The flag accepts such a list, too.
#[test]
fn one_entry_of_the_file_may_list_several_nodes() {
    let others = Silent::nodes(&[2, 3]);
    let (_dir, path) = file(format!("{GOOD}peers = [\"{}\"]\n", others.peers));
    let node = Program::start(&mut biglock(&["node", "--config", &path]));
    node.error_line(&["node 1 of 1, 2, 3"]);
}

#[test]
fn a_data_directory_that_cannot_be_one_is_refused() {
    let (_dir, path) = file("");
    let alone = [
        "init",
        "--single-node",
        "--id=1",
        "--listen=127.0.0.1:0",
        "--peers=1=127.0.0.1:1",
    ];
    let on = |data: &str| run(&[&alone[..], &["--data", data]].concat());
    on(&path).failed_with(&["exists and is not a directory (choose a path"]);
    on(&format!("{path}/below")).failed_with(&["exists and is not a directory"]);
    on("").misused(&["--data <DIR>"]);
    on("~/node-1").failed_with(&["`data` is ~/node-1", "only a shell expands ~"]);
}

#[test]
fn a_missing_setting_is_named_with_its_flag() {
    run(&["node"]).gave_up(&["the flags", "`id` is missing", "--id 1"]);
    run(&["node", "--id=1"]).gave_up(&["`listen` is missing", "--listen 127.0.0.1:7001"]);
    run(&["node", "--id=1", "--listen=127.0.0.1:0"]).gave_up(&["`data` is missing", "--data"]);
    let alone = ["node", "--id=1", "--listen=127.0.0.1:0", "--memory"];
    run(&alone).gave_up(&["`peers` is missing", "--peers 1=127.0.0.1:0"]);
    let small = ["--peers=1=127.0.0.1:1", "--max-datagram=100"];
    run(&[&alone[..], &small].concat()).gave_up(&["max_datagram is 100 bytes", "1200"]);
    let twice = ["--listen=127.0.0.1:7", "--peers=2=127.0.0.1:7"];
    run(&[&["node", "--id=1", "--memory"], &twice[..]].concat())
        .gave_up(&["node 2 has the address of this node, 127.0.0.1:7"]);
    let any = ["--listen=0.0.0.0:7", "--peers=2=127.0.0.1:7"];
    run(&[&["node", "--id=1", "--memory"], &any[..]].concat())
        .gave_up(&["node 2 has the address of this node, 127.0.0.1:7"]);
    let all = ["--listen=255.255.255.255:7", "--peers=1=255.255.255.255:7"];
    run(&[&["node", "--id=1", "--memory"], &all[..]].concat()).gave_up(&[
        "`listen` is 255.255.255.255:7",
        "not the address of one machine",
    ]);
    let mixed = ["--listen=[::1]:7", "--peers=2=127.0.0.1:7"];
    run(&[&["node", "--id=1", "--memory"], &mixed[..]].concat())
        .gave_up(&["cannot send to node 2", "IPv6 addresses for all"]);
    run(&["node", "--config=/nowhere/node.toml"]).failed_with(&["cannot read /nowhere/node.toml"]);
}

#[test]
fn flags_override_the_file() {
    let (_dir, path) = file(format!("{GOOD}heartbeat-ms = 1000\n"));
    let flags = [
        "--id=7",
        "--heartbeat-ms=20",
        "--peers=7=127.0.0.1:1",
        "--events",
    ];
    let node = Program::start(biglock(&["node", "--config", &path]).args(flags));
    node.line(&["started", "\"node\":7"]);
}

#[test]
fn help_fits_the_terminal_and_names_units() {
    assert!(run(&["--version"]).stdout.starts_with("biglock 0"));
    for command in [
        "node",
        "get",
        "members",
        "transfer",
        "measure-elections",
        "snapshot",
        "status",
        "demo",
    ] {
        let help = run(&[command, "--help"]);
        help.succeeded();
        let wide = help.stdout.lines().find(|line| line.chars().count() > 100);
        assert_eq!(wide, None, "{command}");
        let text = help.stdout.to_lowercase();
        for about in text.split("\n      --") {
            for (value, unit) in [("<ms>", "milliseconds"), ("<bytes>", "in bytes")] {
                let has_unit = !about.contains(value) || about.contains(unit);
                assert!(has_unit, "{command}: no unit for {about}");
            }
        }
    }
    let node = run(&["node", "--help"]).stdout;
    let (_, elections) = node.split_once("Elections:").expect("a heading");
    assert!(!elections.contains("--events"), "{elections}");
}
