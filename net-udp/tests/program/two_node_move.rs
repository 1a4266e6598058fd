//! Moves a node of a two-node cluster, as `docs/members.md` describes. The address change needs
//! both nodes to commit, so it must be announced before the node leaves its old address.

use biglock_launcher::{Signal, address_list};

use crate::cluster::{Cluster, PATIENT, node_command};
use crate::process::{Ended, Program, run};

/// A two-node cluster whose node 2 moves from the address `old` to `new`.
struct Move {
    cluster: Cluster,
    old: String,
    new: String,
}

impl Move {
    /// Starts both nodes at their original addresses, and stores a value.
    fn prepare() -> Move {
        let cluster = Cluster::start(2);
        cluster.expect(&["put", "fruit", "apple"], "");
        let (old, new) = (cluster.addresses[1].clone(), cluster.addresses[2].clone());
        Move { cluster, old, new }
    }

    /// Restarts node 2 at the new address without announcing it. The announcement then fails.
    fn in_the_wrong_order() -> Move {
        let mut moving = Move::prepare();
        moving.restart_node_2(moving.new.clone());
        // Otherwise node 1 could still be the leader, and accept the change before it steps down.
        moving.restart_node_1(moving.cluster.servers(2));
        // The client gives up well before node 1 would answer, after 3 s, that it has no leader.
        let announced = moving.announce("--timeout-ms=1000");
        announced.exited_with(6, &["cannot move node 2", "within 1s"]);
        moving
    }

    /// Both nodes' addresses after the move.
    fn new_peers(&self) -> String {
        address_list([(1, &self.cluster.addresses[0]), (2, &self.new)])
    }

    fn restart_node_1(&mut self, peers: String) {
        self.restart(1, &self.cluster.addresses[0].clone(), &peers);
    }

    fn restart_node_2(&mut self, listen: String) {
        self.restart(2, &listen, &self.cluster.servers(2));
    }

    fn restart(&mut self, id: usize, listen: &str, peers: &str) {
        let node = self.cluster.nodes.remove(id - 1);
        node.signal(Signal::TERM);
        node.ended().succeeded();
        let mut command = node_command(id, listen, peers, &self.cluster.data(id));
        let node = Program::start_node(command.args(PATIENT));
        self.cluster.nodes.insert(id - 1, node);
    }

    /// Runs `members move` with a client that finds node 2 at its new address.
    fn announce(&self, timeout: &str) -> Ended {
        let node = format!("2={}", self.new);
        run(&[
            "members",
            "move",
            &node,
            "--servers",
            &self.new_peers(),
            timeout,
        ])
    }

    /// Announces the new address while node 2 is at the old one, and then moves the node.
    fn announce_and_move(&mut self) {
        let node = format!("2={}", self.new);
        self.cluster.run(&["members", "move", &node]).succeeded();
        self.restart_node_2(self.new.clone());
    }

    /// Checks that the cluster has kept its data and commits writes, also after node 1 restarts
    /// with its original `--peers`.
    fn assert_complete(mut self) {
        let servers = format!("--servers={}", self.new_peers());
        let call = |args: &[&str]| run(&[args, &[&servers, "--timeout-ms=30000"]].concat());
        call(&["append", "fruit", " tree"]).succeeded();
        self.restart_node_1(self.cluster.servers(2));
        call(&["append", "fruit", "s"]).succeeded();
        assert_eq!(call(&["get", "fruit"]).stdout, "apple trees\n");
    }
}

#[test]
fn a_leader_or_a_follower_moves_after_the_announcement() {
    for leader in ["1", "2"] {
        let mut moving = Move::prepare();
        moving.cluster.run(&["transfer", leader]).succeeded();
        moving.announce_and_move();
        moving.assert_complete();
    }
}

#[test]
fn a_node_that_moved_too_early_can_return_to_its_old_address() {
    let mut moving = Move::in_the_wrong_order();
    moving.restart_node_2(moving.old.clone());
    moving.announce_and_move();
    moving.assert_complete();
}

#[test]
fn a_node_that_moved_too_early_is_found_through_new_peers() {
    let mut moving = Move::in_the_wrong_order();
    moving.restart_node_1(moving.new_peers());
    moving.announce("--timeout-ms=30000").succeeded();
    moving.assert_complete();
}
