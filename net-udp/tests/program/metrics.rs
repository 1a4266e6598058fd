//! The export of metrics that the manual describes.

use std::fs;
use std::process::Command;

use biglock_doubles::udp::FakeServer;
use biglock_launcher::isolated_command;
use biglock_udp::codec::{self, STATUS_DATAGRAM};

use crate::cluster::Cluster;
use crate::process::{Program, until};

/// The manual's script that writes `file`.
fn script_for(file: &str) -> String {
    // Not at compile time: the copy in which bugs are planted has no pages.
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/monitoring.md");
    let page = fs::read_to_string(page).expect("the page");
    let page = page.replace("\r\n", "\n");
    let mut blocks = page
        .split("```")
        .filter_map(|block| block.strip_prefix("sh"));
    let script = blocks.find(|block| block.contains(file));
    script.expect("the page has the commands").into()
}

#[test]
fn the_documented_export_shows_a_dead_node_as_dead() {
    let cluster = Cluster::reserve(1);
    let at = &cluster.addresses[0];
    let script = script_for("biglock.prom").replace("127.0.0.1:7001", at);
    let script = script.replace("biglock status", "\"$0\" status");
    let export = || {
        let mut shell = isolated_command("sh");
        shell.args(["-ec", &script, env!("CARGO_BIN_EXE_biglock")]);
        let ended = Program::start(shell.current_dir(&cluster.dir)).ended();
        ended.succeeded();
        fs::read_to_string(cluster.dir.path().join("biglock.prom")).expect("the export")
    };
    let up = |value: u8| format!("biglock_up{{address=\"{at}\"}} {value}");

    let node = cluster.node(1, 1, &[]);
    until(|| {
        let text = export();
        let has_leader = format!("biglock_has_leader{{address=\"{at}\",node=\"1\"}} 1");
        text.contains(&up(1)) && text.contains(&has_leader)
    });
    drop(node);
    let text = export();
    let values = text.lines().filter(|line| !line.starts_with('#'));
    assert_eq!(values.collect::<Vec<_>>(), [up(0)]);
}

#[test]
fn the_documented_export_keeps_the_previous_file_if_the_output_is_incomplete() {
    let (dir, file) = (tempfile::tempdir().unwrap(), "biglock.prom");
    // Runs the script with a shell function in place of the binary.
    let export = |body: &str| {
        let script = format!("biglock() {{ {body}; }}\n{}", script_for(file));
        let mut shell = Command::new("sh");
        Program::start(shell.args(["-c", &script]).current_dir(&dir)).ended();
        fs::read_to_string(dir.path().join(file)).expect("the export")
    };
    let complete = "biglock_up{address=\"a\"} 1\n";
    assert_eq!(export(r#"echo 'biglock_up{address="a"} 1'"#), complete);
    let cannot_run = "return 126";
    let is_an_empty_file = "return 0";
    let fills_the_disk = r#"echo 'biglock_up{address="b"} 1'; return 1"#;
    for failure in [cannot_run, is_an_empty_file, fills_the_disk] {
        assert_eq!(export(failure), complete, "{failure}");
    }
}

/// The metrics of a leader that has a follower and has committed a write.
fn of_a_leader() -> String {
    let cluster = Cluster::start(2);
    cluster.run(&["transfer", "1"]).succeeded();
    cluster.expect(&["put", "a", "1"], "");
    crate::process::status(&["--metrics", &cluster.addresses[0]]).stdout
}

/// These are the rules of `promtool check metrics` that depend on a metric's type.
#[test]
fn the_names_and_labels_of_a_leader_fit_their_types() {
    let exported = of_a_leader();
    assert!(exported.contains("\nbiglock_commit_seconds{"), "{exported}");
    for sample in exported.lines().filter(|line| !line.starts_with('#')) {
        let (name, labels) = sample.split_once('{').expect("labels");
        let is_a = |kind| exported.contains(&format!("# TYPE {name} {kind}\n"));
        assert_eq!(labels.contains("quantile="), is_a("summary"), "{sample}");
        assert_eq!(name.ends_with("_total"), is_a("counter"), "{sample}");
    }
}

#[test]
fn the_alerts_use_only_metrics_that_a_leader_exports() {
    let exported = of_a_leader();
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/alerts.yml");
    let rules = fs::read_to_string(rules).expect("the rules");
    let words = rules.split(|it: char| !it.is_alphanumeric() && it != '_');
    let names = Vec::from_iter(words.filter(|word| word.starts_with("biglock_")));
    assert!(names.len() > 10);
    for name in names {
        assert!(exported.contains(&format!("\n{name}{{address=")), "{name}");
    }
}

#[test]
fn the_metrics_do_not_depend_on_the_status_of_the_lookups() {
    let cluster = Cluster::start(1);
    let node = cluster.addresses[0].parse().expect("an address");
    let relay = FakeServer::relay(None, node, |datagram| {
        if datagram.bytes != codec::encode_lookups_request(&mut [0; STATUS_DATAGRAM], 1) {
            datagram.forward();
        }
    });
    crate::process::status(&["--metrics", &relay.address.to_string()]).succeeded();
}
