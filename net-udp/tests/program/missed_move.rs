//! Moves node 3 of three while node 2 is down, as `docs/members.md` describes. Node 1 stops
//! before node 2 returns, so node 2 can learn the new address only from its `--peers`.

use biglock_launcher::{Signal, address_list};

use crate::cluster::{Cluster, PATIENT, node_command};
use crate::process::{Program, run};

/// The nodes 1 to 3, and two spare addresses for node 3.
struct Nodes {
    cluster: Cluster,
    /// The index of node 3's present address.
    third: usize,
}

impl Nodes {
    fn new() -> Nodes {
        let cluster = Cluster::reserve(5);
        Nodes { cluster, third: 2 }
    }

    fn address(&self, id: usize) -> &str {
        &self.cluster.addresses[if id == 3 { self.third } else { id - 1 }]
    }

    /// The present addresses of the nodes 1 to `count`.
    fn peers(&self, count: usize) -> String {
        address_list((1..=count).map(|id| (id, self.address(id))))
    }

    /// Starts a node whose peers are the nodes 1 to `count`.
    fn start(&self, id: usize, count: usize, flags: &[&str]) -> Program {
        let (peers, data) = (self.peers(count), self.cluster.data(id));
        let mut command = node_command(id, self.address(id), &peers, &data);
        Program::start_node(command.args(PATIENT).args(flags))
    }

    /// Runs a client command that must succeed, and returns its output.
    fn call(&self, servers: &str, args: &[&str]) -> String {
        let ended = run(&[args, &["--servers", servers, "--timeout-ms=30000"]].concat());
        ended.succeeded();
        ended.stdout
    }

    /// Moves node 3 this many times without node 2, and checks that these two then serve alone.
    /// Node 3 is always started with `flags`.
    fn miss_moves(mut self, [one, two, mut three]: [Program; 3], moves: usize, flags: &[&str]) {
        self.call(&self.peers(3), &["put", "fruit", "apple"]);
        // This read shows that node 2 has the log up to here.
        self.call(self.address(2), &["get", "fruit"]);
        stop(two);
        for _ in 0..moves {
            let node = format!("3={}", self.cluster.addresses[self.third + 1]);
            self.call(&self.peers(3), &["members", "move", &node, "--force"]);
            stop(three);
            self.third += 1;
            three = self.start(3, 3, flags);
            self.call(&self.peers(3), &["append", "fruit", "s"]);
        }
        stop(one);
        let _two = self.start(2, 3, &[]);
        self.call(&self.peers(3), &["append", "fruit", "!"]);
        let expected = format!("apple{}!\n", "s".repeat(moves));
        assert_eq!(self.call(self.address(2), &["get", "fruit"]), expected);
    }
}

fn stop(node: Program) {
    node.signal(Signal::TERM);
    node.ended().succeeded();
}

#[test]
fn a_node_that_missed_moves_serves_once_its_peers_have_the_new_address() {
    for moves in [1, 2] {
        let nodes = Nodes::new();
        let running = [1, 2, 3].map(|id| nodes.start(id, 3, &[]));
        nodes.miss_moves(running, moves, &[]);
    }
}

/// Node 2 first started without node 3 in its `--peers`, and has the old address in its log.
#[test]
fn a_node_that_missed_the_move_of_an_added_member_restarts_with_the_current_members() {
    let nodes = Nodes::new();
    let [one, two] = [1, 2].map(|id| nodes.start(id, 2, &[]));
    let three = nodes.start(3, 2, &["--join"]);
    let added = format!("3={}", nodes.address(3));
    nodes.call(&nodes.peers(2), &["members", "add", &added]);
    nodes.miss_moves([one, two, three], 1, &["--join"]);
}
