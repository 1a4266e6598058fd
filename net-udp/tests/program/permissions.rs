//! Directories that the user may not write to or look into.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use crate::cluster::Cluster;
use crate::process::{Program, biglock, run};

/// A directory with restricted permissions. They are restored on drop, so that it can be deleted.
struct Restricted(PathBuf);

impl Restricted {
    /// If the tests run as root, also makes the programs that this thread starts obey permissions.
    fn to(mode: u32, dir: PathBuf) -> Restricted {
        #[cfg(target_os = "linux")]
        if rustix::process::geteuid().is_root() {
            use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};
            for capability in [CapabilitySet::DAC_OVERRIDE, CapabilitySet::DAC_READ_SEARCH] {
                remove_capability_from_bounding_set(capability).expect("root may drop it");
            }
        }
        fs::set_permissions(&dir, Permissions::from_mode(mode)).expect("a directory");
        Restricted(dir)
    }
}

impl Drop for Restricted {
    fn drop(&mut self) {
        let _ = fs::set_permissions(&self.0, Permissions::from_mode(0o700));
    }
}

/// A sole member that was stopped after a write, with nothing left to repair at its next start.
fn stopped_node() -> Cluster {
    let mut cluster = Cluster::start(1);
    cluster.expect(&["put", "a", "1"], "");
    cluster.expect(&["put", "b", "2"], "");
    let node = cluster.nodes.remove(0);
    node.signal(biglock_launcher::Signal::TERM);
    let ended = node.ended();
    ended.succeeded();
    assert!(!ended.stderr.contains("permission"), "{ended:?}");
    cluster
}

#[test]
fn an_unreadable_place_file_is_reported_as_a_matter_of_permissions() {
    let mut cluster = stopped_node();
    let _restricted = Restricted::to(0o000, cluster.data(1).join("biglock.place"));
    cluster.nodes.push(cluster.node(1, 1, &[]));
    let words = [
        "can't read",
        "biglock.place",
        "Permission denied",
        "`chown`",
    ];
    cluster.nodes[0].error_line(&words);
    cluster.expect(&["get", "a"], "1\n");
}

/// The marks could say that the node has stopped for good.
#[test]
fn a_node_that_may_not_open_its_marks_does_not_start() {
    let cluster = stopped_node();
    let _restricted = Restricted::to(0o400, cluster.data(1).join("biglock.marks"));
    let ended = Program::start(&mut cluster.command(1, &cluster.servers(1))).ended();
    ended.failed_with(&["biglock.marks", "Permission denied", "`chown`"]);
}

#[test]
fn a_node_that_cannot_create_files_warns_at_its_start_and_names_the_remedy_at_its_exit() {
    let mut cluster = stopped_node();
    let _restricted = Restricted::to(0o500, cluster.data(1));
    cluster.nodes.push(cluster.node(1, 1, &[]));
    let (path, remedy) = (cluster.data(1).display().to_string(), "`chown`");
    cluster.nodes[0].error_line(&["can't create files in", &path, remedy]);
    cluster.expect(&["get", "a"], "1\n");

    let servers = format!("--servers={}", cluster.servers(1));
    let _snapshot = Program::start(&mut biglock(&["snapshot", &servers]));
    let ended = cluster.nodes.remove(0).ended();
    ended.failed_with(&["a write failed", remedy]);
    assert!(!ended.stderr.contains("the disk has space"), "{ended:?}");
}

#[test]
fn recover_does_not_call_a_directory_empty_if_it_cannot_examine_the_files() {
    let cluster = stopped_node();
    let _restricted = Restricted::to(0o600, cluster.data(1));
    for flags in [&[][..], &["--salvage"]] {
        let mut command = biglock(&["recover", "--id=1", "--data"]);
        command.arg(cluster.data(1)).args(flags);
        let ended = Program::start(command.arg("--into").arg(cluster.data(2))).ended();
        ended.failed_with(&["Permission denied", "may enter the directory"]);
        assert!(!ended.stderr.contains("is empty"), "{ended:?}");
    }
}

#[test]
fn commands_that_cannot_write_their_result_name_the_remedy() {
    let cluster = Cluster::start(1);
    let path = |name| cluster.dir.path().join(name).display().to_string();
    let [backup, dir, inside] = ["backup", "restricted", "restricted/new"].map(path);
    cluster.run(&["backup", &backup]).succeeded();
    fs::create_dir(&dir).expect("a directory");
    let _restricted = Restricted::to(0o500, dir.clone().into());
    let restore = |into| run(&["restore", &backup, "--id=1", "--into", into]);
    for ended in [
        cluster.run(&["backup", &inside]),
        restore(&inside),
        restore(&dir),
    ] {
        ended.failed_with(&["cannot write", "`chown`"]);
        assert_eq!(ended.stderr.matches("os error").count(), 1, "{ended:?}");
    }
}
