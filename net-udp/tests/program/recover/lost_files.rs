//! Missing volumes, and files that are lost while the nodes run.

use std::fs;
use std::path::{Path, PathBuf};

use biglock_launcher::Signal;

use crate::cluster::{Cluster, PATIENT};
use crate::process::{run, status, until};

fn newest_file(data: &Path, prefix: &str) -> PathBuf {
    let entries = fs::read_dir(data).expect("a folder");
    let names = entries.map(|entry| entry.expect("an entry").file_name());
    let names = names.filter(|name| name.to_string_lossy().starts_with(prefix));
    data.join(names.max().expect("a file"))
}

fn await_status(args: &[&str], words: &str) {
    until(|| status(args).stdout.contains(words));
}

/// Starts a sole member, deletes its log, and waits until its status shows the loss.
fn without_log() -> Cluster {
    let cluster = Cluster::start(1);
    cluster.run(&["put", "a", ""]).succeeded();
    fs::remove_file(newest_file(&cluster.data(1), "log-")).expect("a file");
    await_status(&[&cluster.addresses[0]], "do not restart this node");
    cluster
}

fn last_line_of_stop(cluster: &mut Cluster) -> String {
    let node = cluster.nodes.remove(0);
    node.signal(Signal::TERM);
    let ended = node.ended();
    ended.succeeded();
    ended.stderr.lines().last().unwrap_or_default().into()
}

#[test]
fn the_status_shows_a_loss_until_one_write_has_repaired_it() {
    let mut cluster = without_log();
    let address = cluster.addresses[0].clone();
    let json = status(&["--json", &address]).stdout;
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(json["disk"]["damaged"], true);
    let gauge = |value: u8| format!("biglock_disk_damaged{{node=\"1\"}} {value}");
    await_status(&["--metrics", &address], &gauge(1));

    cluster.run(&["put", "b", ""]).succeeded();
    cluster.nodes[0].error_line(&["complete again"]);
    await_status(&["--metrics", &address], &gauge(0));
    assert!(!last_line_of_stop(&mut cluster).contains("lost"));
    cluster.nodes.push(cluster.node(1, 1, &[]));
    cluster.expect(&["list"], "a\nb\n");
}

#[test]
fn a_node_that_is_stopped_with_lost_files_says_so_last() {
    let line = last_line_of_stop(&mut without_log());
    for words in ["files were lost", "docs/recovery.md#lost-files"] {
        assert!(line.contains(words), "{line}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_warning_that_forbids_a_restart_says_how_to_raise_the_limit_without_one() {
    use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
    let mut cluster = Cluster::start(1);
    cluster.run(&["put", "a", ""]).succeeded();
    cluster.run(&["snapshot"]).succeeded();
    fs::remove_file(newest_file(&cluster.data(1), "snapshot-")).expect("a file");
    await_status(&[&cluster.addresses[0]], "do not restart this node");
    let pid = Pid::from_raw(cluster.nodes[0].id().cast_signed());
    let usual = getrlimit(Resource::Nofile);
    // The standard streams use up this limit. With 0, `poll` would fail too.
    let current = Some(3);
    prlimit(pid, Resource::Nofile, Rlimit { current, ..usual }).expect("a child");
    cluster.run(&["put", "b", ""]).succeeded();
    cluster.nodes[0].error_line(&["has failed", "Do not stop or restart", "`prlimit`"]);

    prlimit(pid, Resource::Nofile, usual).expect("a child");
    cluster.run(&["snapshot"]).succeeded();
    cluster.nodes[0].error_line(&["complete again"]);
    cluster.nodes.clear();
    cluster.nodes.push(cluster.node(1, 1, &[]));
    cluster.expect(&["list"], "a\nb\n");
}

/// Harms the latest file with this prefix on all members, saves the data with a write and a
/// requested snapshot, and kills them all.
fn assert_a_snapshot_saves_the_data(prefix: &str, harm: fn(&Path)) {
    let mut cluster = Cluster::start(3);
    let write_and_snapshot = |key| {
        cluster.run(&["put", key, ""]).succeeded();
        // After a read, the node has applied the write, so one snapshot is enough.
        for (id, address) in (1..=3).zip(&cluster.addresses) {
            let server = format!("--servers={id}={address}");
            run(&["get", key, &server, "--timeout-ms=30000"]).succeeded();
        }
        cluster.run(&["snapshot"]).succeeded();
    };
    write_and_snapshot("a");
    cluster.run(&["put", "b", ""]).succeeded();
    for id in 1..=3 {
        harm(&newest_file(&cluster.data(id), prefix));
    }
    cluster.run(&["put", "c", ""]).succeeded();
    for node in &cluster.nodes {
        node.error_line(&[
            prefix,
            "Do not stop or restart",
            "commit any write",
            "`SnapshotStore` of your own, also call `Node::snapshot`",
        ]);
    }
    write_and_snapshot("d");
    for node in &cluster.nodes {
        node.error_line(&["a restart loses no data"]);
    }
    cluster.nodes.clear();
    let flags = PATIENT;
    cluster.nodes = (1..=3).map(|id| cluster.node(id, 3, &flags)).collect();
    cluster.expect(&["list"], "a\nb\nc\nd\n");
}

#[test]
fn the_data_survives_replaced_logs_on_all_members() {
    assert_a_snapshot_saves_the_data("log-", |path| {
        let copy = path.with_extension("copy");
        fs::copy(path, &copy).expect("a copy");
        fs::rename(copy, path).expect("a file");
    });
}

#[test]
fn the_data_survives_emptied_logs_on_all_members() {
    assert_a_snapshot_saves_the_data("log-", |path| fs::write(path, "").expect("a file"));
}

#[test]
fn the_data_survives_deleted_snapshots_on_all_members() {
    assert_a_snapshot_saves_the_data("snapshot-", |path| fs::remove_file(path).expect("a file"));
}

#[test]
fn the_data_survives_deleted_logs_on_all_members() {
    assert_a_snapshot_saves_the_data("log-", |path| fs::remove_file(path).expect("a file"));
}
