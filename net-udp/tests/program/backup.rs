//! `biglock backup`, `biglock restore` and `biglock list`.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::Value;

use crate::cluster::Cluster;
use crate::process::run;

#[test]
fn a_backup_becomes_a_new_cluster_with_the_former_numbers() {
    let mut cluster = Cluster::start(3);
    let folder = cluster.folder.path().to_owned();
    let path = |name: &str| folder.join(name).display().to_string();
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
    assert!(!folder.join("a").exists());
    run(&["restore", &file, "--check"]).succeeded();
    let restore = || run(&["restore", &file, "--id=1", "--into", &path("1")]);
    restore().failed_with(&["is not empty"]);
    for id in ["1", "2"] {
        fs::remove_dir_all(path(id)).expect("a folder");
    }
    restore().succeeded();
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

#[test]
fn no_node_starts_on_a_folder_whose_restore_was_killed() {
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("biglock.unfinished"), "").expect("a file");
    let data = format!("--data={}", folder.path().display());
    let node = [
        "node",
        "--id=1",
        "--listen=127.0.0.1:0",
        "--peers=1=127.0.0.1:1",
        &data,
    ];
    run(&node).failed_with(&["is incomplete", "repeat it"]);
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
