//! `biglock watch`.

use crate::cluster::Cluster;
use crate::process::{Program, biglock};

#[test]
fn watch_prints_each_value_as_text_or_json() {
    let cluster = Cluster::start(1);
    let servers = format!("--servers={}", cluster.servers(1));
    let args = ["watch", "a", &servers, "--timeout-ms=30000"];
    let text = Program::start(&mut biglock(&args));
    let json = Program::start(biglock(&args).arg("--json"));
    for value in ["1", "two words"] {
        text.error_line(&["key \"a\" does not exist"]);
        assert_eq!(json.line(&[]), r#"{"key":"a","value":null}"#);
        cluster.expect(&["put", "a", value], "");
        assert_eq!(text.line(&[]), value);
        assert_eq!(
            json.line(&[]),
            format!(r#"{{"key":"a","value":"{value}"}}"#)
        );
        cluster.expect(&["delete", "a"], "");
    }
}

#[test]
fn watch_fails_once_no_node_answers() {
    let mut cluster = Cluster::start(1);
    cluster.expect(&["put", "a", "1"], "");
    let servers = format!("--servers={}", cluster.servers(1));
    let watch = Program::start(&mut biglock(&["watch", "a", &servers]));
    assert_eq!(watch.line(&[]), "1");
    cluster.nodes.clear();
    watch.ended().exited_with(6, &["cannot watch \"a\""]);
}

#[cfg(target_os = "linux")]
#[test]
fn watch_ends_when_its_reader_does() {
    let cluster = Cluster::start(1);
    cluster.expect(&["put", "a", "ready"], "");
    let script = r#"set -o pipefail; "$0" watch a --insecure --servers="$1" | grep -q ready"#;
    let mut shell = std::process::Command::new("bash");
    shell.args([
        "-c",
        script,
        env!("CARGO_BIN_EXE_biglock"),
        &cluster.servers(1),
    ]);
    Program::start(&mut shell).ended().succeeded();
}
