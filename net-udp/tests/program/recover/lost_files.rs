//! Missing volumes, and files that are lost while the nodes run.

use std::fs;
use std::path::{Path, PathBuf};

use biglock_launcher::Signal;

use crate::cluster::{Cluster, PATIENT};
use crate::process::{run, status, until};

fn newest_file(data: &Path, prefix: &str) -> PathBuf {
    let entries = fs::read_dir(data).expect("a directory");
    let names = entries.map(|entry| entry.expect("an entry").file_name());
    let names = names.filter(|name| name.to_string_lossy().starts_with(prefix));
    data.join(names.max().expect("a file"))
}

fn await_status(args: &[&str], words: &str) {
    until(|| status(args).stdout.contains(words));
}

#[test]
fn a_node_that_is_stopped_before_its_next_check_saves_its_data() {
    let mut cluster = Cluster::start(1);
    cluster.run(&["put", "a", ""]).succeeded();
    fs::remove_file(newest_file(&cluster.data(1), "log-")).expect("a file");
    let node = cluster.nodes.remove(0);
    node.signal(Signal::TERM);
    node.ended().succeeded();
    cluster.nodes.push(cluster.node(1, 1, &[]));
    cluster.expect(&["list"], "a\n");
}

#[test]
fn a_loss_that_cannot_be_repaired_is_shown_and_fails_the_shutdown() {
    let mut cluster = Cluster::start(1);
    cluster.run(&["put", "a", ""]).succeeded();
    // Recording the node's directory in the registry would write the deleted file again.
    crate::identity::registered(&cluster, 1);
    cluster.run(&["snapshot"]).succeeded();
    // A directory in its place keeps the node from creating a segment.
    fs::create_dir(cluster.data(1).join("log.new")).expect("a directory");
    fs::remove_file(cluster.data(1).join("identity.biglock")).expect("a file");
    cluster.nodes[0].error_line(&["has failed", "it will try again"]);
    let address = &cluster.addresses[0];
    await_status(&[address], "do not restart this node");
    await_status(
        &["--metrics", address],
        &format!("biglock_disk_damaged{{address=\"{address}\",node=\"1\"}} 1"),
    );
    cluster.expect(&["get", "a"], "\n");

    let node = cluster.nodes.remove(0);
    node.signal(Signal::TERM);
    (node.ended()).failed_with(&["files were lost", "docs/recovery.md#lost-files"]);
}

#[test]
#[cfg(target_os = "linux")]
fn a_warning_that_forbids_a_restart_says_how_to_raise_the_limit_without_one() {
    use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
    let mut cluster = Cluster::start(1);
    cluster.run(&["put", "a", ""]).succeeded();
    cluster.run(&["snapshot"]).succeeded();
    let snapshot = newest_file(&cluster.data(1), "snapshot-");
    let pid = Pid::from_raw(cluster.nodes[0].id().cast_signed());
    let usual = getrlimit(Resource::Nofile);
    // The standard streams use up this limit. With 0, `poll` would fail too.
    let current = Some(3);
    prlimit(pid, Resource::Nofile, Rlimit { current, ..usual }).expect("a child");
    fs::remove_file(snapshot).expect("a file");
    cluster.run(&["put", "b", ""]).succeeded();
    cluster.nodes[0].error_line(&["has failed", "Do not stop or restart", "`prlimit`"]);

    prlimit(pid, Resource::Nofile, usual).expect("a child");
    cluster.run(&["snapshot"]).succeeded();
    cluster.nodes[0].error_line(&["complete again"]);
    cluster.nodes.clear();
    cluster.nodes.push(cluster.node(1, 1, &[]));
    cluster.expect(&["list"], "a\nb\n");
}

/// Harms the latest file with this prefix on all members of an idle cluster, and kills them all
/// when they have saved their data.
fn assert_the_data_is_saved(prefix: &str, harm: fn(&Path)) {
    let mut cluster = Cluster::start(3);
    cluster.run(&["put", "a", ""]).succeeded();
    // After a read, the node has applied the write, so it has something for a snapshot.
    for (id, address) in (1..=3).zip(&cluster.addresses) {
        let server = format!("--servers={id}={address}");
        run(&["get", "a", &server, "--timeout-ms=30000"]).succeeded();
    }
    cluster.run(&["snapshot"]).succeeded();
    cluster.run(&["put", "b", ""]).succeeded();
    for id in 1..=3 {
        harm(&newest_file(&cluster.data(id), prefix));
    }
    for node in &cluster.nodes {
        node.error_line(&[prefix, "Do not stop it", "call `Node::snapshot`"]);
        node.error_line(&["a restart loses no data"]);
    }
    cluster.nodes.clear();
    let flags = PATIENT;
    cluster.nodes = (1..=3).map(|id| cluster.node(id, 3, &flags)).collect();
    cluster.expect(&["list"], "a\nb\n");
}

#[test]
fn the_data_survives_replaced_logs_on_all_members() {
    assert_the_data_is_saved("log-", |path| {
        let copy = path.with_extension("copy");
        fs::copy(path, &copy).expect("a copy");
        fs::rename(copy, path).expect("a file");
    });
}

#[test]
fn the_data_survives_emptied_logs_on_all_members() {
    assert_the_data_is_saved("log-", |path| fs::write(path, "").expect("a file"));
}

#[test]
fn the_data_survives_deleted_snapshots_on_all_members() {
    assert_the_data_is_saved("snapshot-", |path| fs::remove_file(path).expect("a file"));
}

#[test]
fn the_data_survives_deleted_logs_on_all_members() {
    assert_the_data_is_saved("log-", |path| fs::remove_file(path).expect("a file"));
}
