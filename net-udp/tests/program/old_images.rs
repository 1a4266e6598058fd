//! Nodes on an old image or copy of their data directory, and old nodes after a recovery. Each test
//! follows the remedy that the nodes print.
//!
//! Node 1 leads and has the last write, node 2 is reverted, and node 3 misses the write.

use std::fs;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};

use biglock::raft::Marks;
use biglock_launcher::Signal;

use crate::cluster::{Cluster, PATIENT, node_command};
use crate::process::{Ended, Program, run, run_until, status, until};
use crate::recover::recover;

/// With these timeouts, a leader stays while its followers restart, even on a busy machine.
const TENACIOUS: [&str; 2] = [
    "--election-timeout-min-ms=30000",
    "--election-timeout-max-ms=40000",
];

struct Nodes {
    cluster: Cluster,
    running: [Option<Program>; 3],
}

impl Nodes {
    fn start() -> Nodes {
        let mut cluster = Cluster::start(3);
        cluster.expect(&["put", "key", "old"], "");
        crate::identity::registered(&cluster, 3);
        let running = [(); 3].map(|()| Some(cluster.nodes.remove(0)));
        let mut nodes = Nodes { cluster, running };
        nodes.stop(1);
        nodes.up(1, &TENACIOUS);
        let ready = ["ready", &nodes.cluster.addresses[0], "--timeout-ms=30000"];
        run(&ready).succeeded();
        nodes.run(&["transfer", "1"]).succeeded();
        nodes
    }

    fn node(&self, id: usize) -> &Program {
        self.running[id - 1].as_ref().expect("it runs")
    }

    fn stop(&mut self, id: usize) {
        self.node(id).signal(Signal::KILL);
        self.running[id - 1].take().map(Program::ended);
    }

    fn up(&mut self, id: usize, flags: &[&str]) {
        self.running[id - 1] = Some(self.cluster.node(id, 3, flags));
    }

    fn run(&self, args: &[&str]) -> Ended {
        let servers = format!("--servers={}", self.cluster.servers(3));
        run(&[args, &[&servers, "--timeout-ms=30000"]].concat())
    }

    fn status(&self, id: usize) -> serde_json::Value {
        let json = status(&["--json", &self.cluster.addresses[id - 1]]).stdout;
        serde_json::from_str::<serde_json::Value>(&json).expect("JSON")["status"].take()
    }

    fn marks(&self, id: usize) -> Marks {
        let bytes = fs::read(self.cluster.data(id).join("biglock.marks")).unwrap_or_default();
        let payload = bytes.get(4).and_then(|&n| bytes.get(5..5 + usize::from(n)));
        let marks = payload.and_then(|payload| biglock::codec::decode(payload).ok());
        marks.unwrap_or_default()
    }

    /// Writes the key, and waits until the marks of node 1 show that. Returns the commit index.
    fn put(&self, value: &str) -> u64 {
        self.run(&["put", "key", value]).succeeded();
        let commit = self.status(1)["commit"].as_u64().expect("an index");
        until(|| self.marks(1).commit.index >= commit);
        commit
    }

    /// Copies the directory of a node, which is stopped meanwhile.
    fn save(&mut self, id: usize) -> PathBuf {
        let saved = self.cluster.dir.path().join(format!("saved-{id}"));
        self.stop(id);
        fs::create_dir(&saved).expect("a directory");
        for file in fs::read_dir(self.cluster.data(id)).expect("a directory") {
            let file = file.expect("a file");
            fs::copy(file.path(), saved.join(file.file_name())).expect("a file");
        }
        self.up(id, &PATIENT);
        saved
    }

    /// Like `save`, but the result counts as the original, as a disk snapshot does.
    fn take_image(&mut self, id: usize) -> PathBuf {
        let image = self.save(id);
        fs::remove_file(image.join("biglock.place")).expect("a file");
        image
    }

    /// Stops a node, and replaces its directory.
    fn revert(&mut self, id: usize, saved: &Path) {
        self.stop(id);
        fs::remove_dir_all(self.cluster.data(id)).expect("a directory");
        fs::rename(saved, self.cluster.data(id)).expect("a directory");
    }

    /// Checks that node `id` says all of `words` in its log and its status, and to `biglock ready`.
    fn expect_reason(&self, id: usize, words: &[&str]) {
        let address = &self.cluster.addresses[id - 1];
        self.node(id).error_line(words);
        until(|| {
            let status = run(&["status", address]).stdout;
            let status = Vec::from_iter(status.split_whitespace()).join(" ");
            words.iter().all(|word| status.contains(word))
        });
        for word in words {
            run_until(&["ready", address], word).exited_with(5, &["is not ready"]);
        }
    }

    /// Recovers the stopped node `id`, and starts the result at the address of the node `at`.
    fn start_recovered(&self, id: usize, at: usize) -> (Program, String) {
        let (into, address) = (self.cluster.data(9), &self.cluster.addresses[at - 1]);
        recover(id, &self.cluster.data(id), &into).succeeded();
        let peers = format!("{id}={address}");
        let node = Program::start_node(&mut node_command(id, address, &peers, &into));
        (node, format!("--servers={peers}"))
    }

    fn expect_recovered(&self, id: usize, at: usize, value: &str) {
        let (_node, servers) = self.start_recovered(id, at);
        let found = run(&["get", "key", &servers, "--timeout-ms=30000"]);
        assert_eq!(found.stdout.trim_end(), value, "{found:?}");
    }
}

/// Nodes 2 and 3 run, and node 3 knows that node 2 had more than its image has.
fn below_the_common_index() -> Nodes {
    let mut nodes = Nodes::start();
    let image = nodes.take_image(2);
    let commit = nodes.put("seen by all");
    until(|| nodes.marks(3).common >= commit);
    nodes.stop(3);
    nodes.put("last");
    nodes.stop(1);
    nodes.revert(2, &image);
    [2, 3].into_iter().for_each(|id| nodes.up(id, &[]));
    let remedies = ["Start all voters", "biglock recover"];
    for id in [2, 3] {
        nodes.expect_reason(id, &[&["node 2 has lost entries"][..], &remedies].concat());
    }
    nodes
}

#[test]
fn an_image_waits_for_the_missing_voter() {
    let mut nodes = below_the_common_index();
    nodes.up(1, &[]);
    assert_eq!(nodes.run(&["get", "key"]).stdout, "last\n");
}

#[test]
fn without_the_missing_voter_the_newest_directory_is_recovered() {
    let mut nodes = below_the_common_index();
    [2, 3].into_iter().for_each(|id| nodes.stop(id));
    nodes.expect_recovered(3, 3, "seen by all");
}

/// Node 2 is stopped and reverted to an image that has all the entries of the stopped node 3.
fn unnoticed() -> (Nodes, u64) {
    let mut nodes = Nodes::start();
    nodes.stop(3);
    let image = nodes.take_image(2);
    let commit = nodes.put("last");
    nodes.revert(2, &image);
    (nodes, commit)
}

#[test]
fn an_image_that_has_heard_of_a_later_commit_says_so() {
    let (mut nodes, commit) = unnoticed();
    nodes.stop(1);
    // The image would catch up with a new leader, so give it the marks of one that met its leader.
    let marks = |id| nodes.cluster.data(id).join("biglock.marks");
    fs::copy(marks(1), marks(2)).expect("a file");
    [2, 3].into_iter().for_each(|id| nodes.up(id, &[]));
    for id in [2, 3] {
        nodes.expect_reason(id, &["lacks a committed entry", "Start all voters"]);
    }
    until(|| nodes.marks(3).heard >= commit);
    nodes.up(1, &[]);
    assert_eq!(nodes.run(&["get", "key"]).stdout, "last\n");
}

#[test]
fn the_last_holder_stops_for_good_and_its_writes_can_be_read() {
    let (mut nodes, _) = unnoticed();
    nodes.stop(1);
    [2, 3].into_iter().for_each(|id| nodes.up(id, &PATIENT));
    nodes.run(&["put", "other", "value"]).succeeded();
    let start = || Program::start(&mut nodes.cluster.command(1, &nodes.cluster.servers(3)));
    let remedy = "run `biglock recover` on it";
    (start().ended()).failed_with(&["stopped because its leader", "old image", remedy]);
    (start().ended()).gave_up(&["its last leader", "old image", remedy]);

    nodes.expect_recovered(1, 4, "last");
    assert_eq!(nodes.run(&["get", "key"]).stdout, "old\n");
    nodes.run(&["members", "remove", "1"]).succeeded();
}

#[test]
fn a_leader_whose_followers_were_both_reverted_is_recovered() {
    let mut nodes = Nodes::start();
    let images = [2, 3].map(|id| (id, nodes.take_image(id)));
    let commit = nodes.put("last");
    until(|| nodes.marks(1).common >= commit);
    for (id, image) in images {
        nodes.revert(id, &image);
        nodes.up(id, &PATIENT);
        nodes.node(id).error_line(&["this node has lost entries"]);
    }
    // A restart ends the leadership sooner than the long timeouts would.
    let last = nodes.status(1)["last"]["index"].take();
    until(|| nodes.status(1)["durable_log"] == last);
    nodes.stop(1);
    nodes.up(1, &[]);
    let ready = ["ready", &nodes.cluster.addresses[0]];
    run_until(&ready, "refused with any data directory").exited_with(5, &["biglock recover"]);
    (1..=3).for_each(|id| nodes.stop(id));
    nodes.expect_recovered(1, 1, "last");
}

#[test]
fn outdated_copies_of_both_followers_catch_up() {
    let mut nodes = Nodes::start();
    let copies = [2, 3].map(|id| (id, nodes.save(id)));
    let commit = nodes.put("last");
    until(|| nodes.marks(1).common >= commit);
    let place = copies[0].1.join("biglock.place");
    if fs::read(place).expect("a file").is_empty() {
        // The file system keeps no birth times.
        return;
    }
    for (id, copy) in copies {
        nodes.revert(id, &copy);
        nodes.up(id, &PATIENT);
        let address = &nodes.cluster.addresses[id - 1];
        run(&["ready", address, "--timeout-ms=30000"]).succeeded();
    }
    nodes.put("after the moves");
}

#[test]
fn old_nodes_serve_nothing_until_a_mistaken_recovery_is_undone() {
    let mut nodes = Nodes::start();
    nodes.put("last");
    nodes.stop(1);
    let (recovered, _) = nodes.start_recovered(1, 1);
    let words = [
        "node 1 now belongs to",
        "stop the process at the address of node 1",
    ];
    [2, 3]
        .into_iter()
        .for_each(|id| nodes.expect_reason(id, &words));
    drop(recovered);
    nodes.up(1, &PATIENT);
    assert_eq!(nodes.run(&["get", "key"]).stdout, "last\n");
}

/// Restores a backup of the running cluster, stops node 1, and starts the result at its address.
fn restore_in_place_of_the_first(nodes: &mut Nodes) -> Program {
    let backup = nodes.cluster.dir.path().join("backup");
    let (backup, data) = (backup.to_str().unwrap(), nodes.cluster.data(9));
    nodes.run(&["backup", backup]).succeeded();
    nodes.stop(1);
    let into = data.to_str().unwrap();
    run(&["restore", backup, "--id=1", "--data", into]).succeeded();
    let address = &nodes.cluster.addresses[0];
    Program::start_node(&mut node_command(
        1,
        address,
        &format!("1={address}"),
        &data,
    ))
}

#[test]
fn a_restored_node_stops_the_old_ones_too() {
    let mut nodes = Nodes::start();
    let _restored = restore_in_place_of_the_first(&mut nodes);
    nodes.expect_reason(2, &["node 1 now belongs to"]);
}

/// Node 1 never runs at its new address, so the others keep trying the one that it has left.
#[test]
fn a_practice_restore_at_a_former_address_does_not_stop_the_cluster() {
    let mut nodes = Nodes::start();
    let unused = UdpSocket::bind("127.0.0.1:0").unwrap();
    let moved = format!("1={}", unused.local_addr().unwrap());
    nodes.run(&["members", "move", &moved]).succeeded();
    let _practice = restore_in_place_of_the_first(&mut nodes);
    let servers = format!("--servers=2={}", nodes.cluster.addresses[1]);
    // Only the leader is certain to send to node 1.
    run(&["transfer", "2", &servers, "--timeout-ms=30000"]).succeeded();
    nodes.node(2).error_line(&["Unless that is a practice"]);
    for value in ["first", "second"] {
        run(&["put", "key", value, &servers, "--timeout-ms=30000"]).succeeded();
    }
    assert!(nodes.status(2)["no_leader"].get("Superseded").is_none());
}
