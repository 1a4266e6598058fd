//! Files in a data directory that Biglock has not created.

use std::fs;
use std::path::Path;

use crate::cluster::Cluster;
use crate::process::{Ended, run};

/// Names that only resemble those of the storage.
const SIMILAR: [&str; 7] = [
    "snapshot-monday.old",
    "snapshot-monday.new",
    "snapshot-monday.biglock",
    "snapshot-1-2.old",
    "log-2026.old",
    "log-000000000001.txt.old",
    "identity-card.new",
];

/// Names that the storage generates for files that it later deletes or replaces.
const RESERVED: [&str; 11] = [
    "log.new",
    "log.next",
    "identity.new",
    "place.new",
    "biglock.marks",
    "log-000000000001.old",
    "snapshot-probe.old",
    "snapshot-000000000007-2.old",
    "snapshot-000000000007-2-3.old",
    "snapshot-000000000007-2.new",
    "received-snapshot-000000000007-2-3.new",
];

fn put_files(dir: &Path, names: &[&str]) {
    fs::create_dir_all(dir).expect("a directory");
    for name in names {
        fs::write(dir.join(name), "mine").expect("a file");
    }
}

#[track_caller]
fn assert_intact(dir: &Path, names: &[&str]) {
    for name in names {
        let content = fs::read_to_string(dir.join(name));
        assert_eq!(content.ok().as_deref(), Some("mine"), "{name}");
    }
}

/// A stopped cluster whose backup and first directory `create` uses.
fn source() -> Cluster {
    let mut cluster = Cluster::start(2);
    cluster.expect(&["put", "a", "1"], "");
    let backup = cluster.dir.path().join("backup");
    cluster
        .run(&["backup", backup.to_str().expect("UTF-8")])
        .succeeded();
    cluster.nodes.clear();
    cluster
}

const COMMANDS: [&str; 3] = ["init", "restore", "recover"];

/// Creates a data directory for node 1 in `dir`, with one of the `COMMANDS`.
fn create(command: &str, source: &Cluster, dir: &Path) -> Ended {
    let text = |path: &Path| path.display().to_string();
    let (into, data) = (text(dir), text(&source.data(1)));
    let backup = text(&source.dir.path().join("backup"));
    let (listen, peers) = (&source.addresses[0], source.servers(1));
    let args: &[&str] = match command {
        "init" => &[
            "--single-node",
            "--listen",
            listen,
            "--peers",
            &peers,
            "--data",
            &into,
        ],
        "restore" => &[&backup, "--into", &into],
        _ => &["--data", &data, "--into", &into],
    };
    run(&[&[command, "--id=1"], args].concat())
}

#[test]
fn no_command_and_no_node_deletes_a_file_with_a_similar_name() {
    let source = source();
    for command in COMMANDS {
        let mut cluster = Cluster::reserve(1);
        let dir = cluster.data(1);
        put_files(&dir, &SIMILAR);
        create(command, &source, &dir).succeeded();
        cluster.nodes.push(cluster.node(1, 1, &[]));
        cluster.expect(&["put", "a", "2"], "");
        cluster.run(&["snapshot"]).succeeded();
        assert_intact(&dir, &SIMILAR);
    }
}

#[test]
fn a_directory_with_a_reserved_name_is_refused_and_stays_unchanged() {
    let source = source();
    for name in RESERVED {
        let dir = tempfile::tempdir().expect("a directory");
        put_files(dir.path(), &[name]);
        for command in COMMANDS {
            create(command, &source, dir.path()).failed_with(&[name, "move it"]);
            assert_intact(dir.path(), &[name]);
            assert_eq!(fs::read_dir(&dir).expect("a directory").count(), 1);
        }
    }
}

#[test]
fn what_an_interrupted_run_has_left_does_not_block_the_next() {
    let source = source();
    for command in COMMANDS {
        let dir = tempfile::tempdir().expect("a directory");
        for name in ["lock", "biglock.writes", "log.new"] {
            fs::write(dir.path().join(name), "").expect("a file");
        }
        create(command, &source, dir.path()).succeeded();
    }
}

#[test]
fn an_interrupted_run_excuses_no_name_that_it_cannot_have_left() {
    let source = source();
    for name in RESERVED.into_iter().filter(|name| *name != "log.new") {
        let dir = tempfile::tempdir().expect("a directory");
        for command in COMMANDS {
            let dir = dir.path().join(command);
            put_files(&dir, &[name]);
            fs::write(dir.join("biglock.writes"), "").expect("a file");
            create(command, &source, &dir).failed_with(&[name, "move it"]);
            assert_intact(&dir, &[name]);
        }
    }
}

#[test]
fn the_advice_for_a_killed_restore_names_exactly_its_files() {
    let (source, dir) = (source(), tempfile::tempdir().expect("a directory"));
    let dir = dir.path();
    put_files(dir, &SIMILAR);
    put_files(dir, &RESERVED);
    put_files(dir, &["biglock.unfinished", "biglock.writes"]);
    let refused = create("restore", &source, dir).stderr;
    let (_, files) = refused.split_once("in this order: ").expect("the advice");
    for name in files.trim().split(", ") {
        fs::remove_file(dir.join(name)).expect("a file");
    }
    create("restore", &source, dir).succeeded();
    assert_intact(dir, &SIMILAR);
}

#[test]
fn a_node_deletes_its_own_obsolete_files() {
    let cluster = source();
    let obsolete = Vec::from_iter(RESERVED.into_iter().filter(|name| name.ends_with(".old")));
    put_files(&cluster.data(1), &obsolete);
    let _node = cluster.node(1, 2, &[]);
    for name in obsolete {
        assert!(!cluster.data(1).join(name).exists(), "{name}");
    }
}
