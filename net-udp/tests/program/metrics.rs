//! The export of metrics that the manual describes.

use std::fs;
use std::process::Command;

use crate::cluster::Cluster;
use crate::process::{Program, until};

#[test]
fn the_documented_export_shows_a_dead_node_as_dead() {
    let cluster = Cluster::reserve(1);
    let at = &cluster.addresses[0];
    // Not at compile time: the copy in which bugs are planted has no pages.
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/monitoring.md");
    let page = fs::read_to_string(page).expect("the page");
    let page = page.replace("\r\n", "\n");
    let mut blocks = page
        .split("```")
        .filter_map(|block| block.strip_prefix("sh"));
    let script = blocks.find(|block| block.contains(".prom"));
    let script = script.expect("the page has the commands");
    let script = script.replace("127.0.0.1:7001", at);
    let script = script.replace("biglock status", "\"$0\" status");
    let export = || {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &script, env!("CARGO_BIN_EXE_biglock")]);
        let ended = Program::start(shell.current_dir(&cluster.folder)).ended();
        ended.succeeded();
        fs::read_to_string(cluster.folder.path().join("biglock.prom")).expect("the export")
    };
    let up = |value: u8| format!("biglock_up{{address=\"{at}\"}} {value}");

    let node = cluster.node(1, 1, &[]);
    until(|| {
        let text = export();
        text.contains(&up(1)) && text.contains("biglock_has_leader{node=\"1\"} 1")
    });
    drop(node);
    let text = export();
    let values = text.lines().filter(|line| !line.starts_with('#'));
    assert_eq!(values.collect::<Vec<_>>(), [up(0)]);
}
