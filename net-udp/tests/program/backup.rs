//! `biglock backup`, `biglock restore` and `biglock list`.

mod former_clients;

use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Output, Stdio};

use biglock_launcher::Signal;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::process::{Program, biglock, run, until};

#[test]
fn a_backup_becomes_a_new_cluster_with_the_former_numbers() {
    let mut cluster = Cluster::start(3);
    let dir = cluster.dir.path().to_owned();
    let path = |name: &str| dir.join(name).display().to_string();
    let (file, long) = (path("backup"), "v".repeat(100_000));
    cluster.expect(&["put", "fruit", &long], "");
    let taken = cluster.run(&["backup", &file, "--json"]);
    taken.succeeded();
    let taken: Value = serde_json::from_str(&taken.stdout).expect("JSON");
    let bytes = fs::read(&file).expect("a file");
    assert_eq!(taken["bytes"], bytes.len());
    cluster
        .run(&["backup", &file])
        .failed_with(&["exists already"]);
    cluster
        .run(&["backup", &path("no/backup")])
        .failed_with(&["is missing"]);
    cluster.expect(&["put", "later", "lost"], "");
    cluster.nodes.clear();

    let (cut, deep) = (path("cut"), path("a/b"));
    fs::write(&cut, &bytes[..bytes.len() - 1]).expect("a file");
    run(&["restore", &cut, "--check"]).failed_with(&["is truncated"]);
    run(&["restore", &cut, "--id=1", "--into", &deep]).failed_with(&["is truncated"]);
    assert!(!dir.join("a").exists());
    run(&["restore", &file, "--check"]).succeeded();
    let restore = || run(&["restore", &file, "--id=1", "--into", &path("1")]);
    restore().failed_with(&["is not empty"]);
    for id in ["1", "2"] {
        fs::remove_dir_all(path(id)).expect("a directory");
    }
    let restored = restore();
    restored.succeeded();
    assert!(
        restored.stdout.contains("`biglock init --join`"),
        "{restored:?}"
    );
    for private in [&file, &path("1")] {
        let mode = fs::metadata(private)
            .expect("it exists")
            .permissions()
            .mode();
        assert_eq!(mode & 0o77, 0, "{private}");
    }

    cluster.nodes.push(cluster.node(1, 1, &[]));
    let _joined = cluster.node(2, 1, &["--join"]);
    let two = format!("2={}", cluster.addresses[1]);
    cluster.run(&["members", "add", &two]).succeeded();
    assert!(run(&["get", "fruit", "--servers", &two]).stdout.trim() == long);
    cluster.expect(&["list"], "fruit\n");
}

/// Starts a command whose input and output are bytes.
fn piped(args: &[&str]) -> Child {
    let mut command = biglock(args);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    command.stderr(Stdio::piped()).spawn().expect("it starts")
}

fn with_input(args: &[&str], input: &[u8]) -> Output {
    let mut child = piped(args);
    let mut pipe = child.stdin.take().expect("a pipe");
    pipe.write_all(input).expect("it reads all");
    drop(pipe);
    child.wait_with_output().expect("it ends")
}

#[track_caller]
fn assert_failed(output: &Output, why: &str) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && errors.contains(why), "{errors}");
}

#[test]
fn a_backup_passes_through_pipes() {
    let mut cluster = Cluster::start(1);
    cluster.expect(&["put", "fruit", &"v".repeat(100_000)], "");
    let servers = format!("--servers={}", cluster.servers(1));
    let backup = ["backup", "-", "--json", "--timeout-ms=30000", &servers];
    let taken = with_input(&backup, &[]);
    let errors = String::from_utf8_lossy(&taken.stderr);
    assert!(taken.status.success(), "{errors}");
    let result = errors.lines().last().expect("a result");
    let result: Value = serde_json::from_str(result).expect("JSON");
    assert_eq!(result["bytes"], taken.stdout.len());
    cluster.nodes.clear();

    for input in ["-", "/dev/stdin"] {
        let into = cluster.dir.path().join("1");
        fs::remove_dir_all(&into).expect("a directory");
        let into = format!("--into={}", into.display());
        let restored = with_input(&["restore", input, "--id=1", &into], &taken.stdout);
        assert!(restored.status.success(), "{restored:?}");
    }
    cluster.nodes.push(cluster.node(1, 1, &[]));
    cluster.expect(&["list"], "fruit\n");
}

#[test]
fn a_piped_backup_that_breaks_off_fails_and_is_refused() {
    let mut cluster = Cluster::start(1);
    // Much more than a pipe and the first chunks hold.
    for key in 0..20 {
        cluster.expect(&["put", &key.to_string(), &"v".repeat(100_000)], "");
    }
    let servers = format!("--servers={}", cluster.servers(1));
    let begin = || {
        let mut backup = piped(&["backup", "-", "--timeout-ms=10000", &servers]);
        let (pipe, mut first) = (backup.stdout.as_mut().expect("a pipe"), [0; 100]);
        pipe.read_exact(&mut first).expect("a backup");
        (backup, first)
    };
    let (mut unread, _) = begin();
    unread.stdout = None;
    let unread = unread.wait_with_output().expect("it ends");
    assert_failed(&unread, "cannot write standard output");

    let (orphan, first) = begin();
    cluster.nodes.clear();
    let orphan = orphan.wait_with_output().expect("it ends");
    assert_failed(&orphan, "cannot take a backup");
    assert_failed(&orphan, "its log names the cause");
    let stream = [&first[..], &orphan.stdout].concat();
    let checked = with_input(&["restore", "-", "--check"], &stream);
    assert_failed(&checked, "is truncated");
}

#[test]
fn a_signal_ends_a_restore_whose_pipe_is_silent() {
    let dir = tempfile::tempdir().expect("a directory");
    let into = format!("--into={}", dir.path().display());
    let restore = Program::start(&mut biglock(&["restore", "-", "--id=1", &into]));
    until(|| dir.path().join("biglock.unfinished").exists());
    restore.signal(Signal::TERM);
    restore.ended().failed_with(&[]);
}

#[test]
fn a_complete_backup_stays() {
    let cluster = Cluster::start(1);
    let dir = cluster.dir.path().display();
    let file = format!("{dir}/snapshot-monday.old");
    let servers = format!("--servers={}", cluster.servers(1));
    let (reader, closed) = std::io::pipe().expect("a pipe");
    drop(reader);
    let mut backup = biglock(&["backup", &file, "--timeout-ms=30000", &servers]);
    let taken = backup.stdout(closed).output().expect("it runs");
    assert_failed(&taken, "is complete");

    run(&["restore", &file, "--id=1", &format!("--into={dir}")]).succeeded();
    run(&["restore", &file, "--check"]).succeeded();
}

#[test]
fn no_node_starts_on_a_directory_whose_restore_was_killed() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("biglock.unfinished"), "").expect("a file");
    let data = format!("--data={}", dir.path().display());
    let node = [
        "node",
        "--id=1",
        "--listen=127.0.0.1:0",
        "--peers=1=127.0.0.1:1",
        &data,
    ];
    run(&node).failed_with(&["is incomplete", "run it again"]);
}

#[test]
fn keys_are_listed_by_prefix_and_in_pages() {
    let cluster = Cluster::start(1);
    for key in ["b/2", "a", "b/1", "c", "b/3"] {
        cluster.expect(&["put", key, ""], "");
    }
    cluster.expect(&["list"], "a\nb/1\nb/2\nb/3\nc\n");
    cluster.expect(&["list", "none"], "");
    let page = cluster.run(&["list", "b/", "--limit=2"]);
    assert_eq!(page.stdout, "b/1\nb/2\n");
    page.exited_with(0, &["more keys follow", "--after \"b/2\""]);
    let next = ["list", "b/", "--limit=1", "--after=b/2", "--json"];
    cluster.expect(&next, "{\"key\":\"b/3\"}\n");
}
