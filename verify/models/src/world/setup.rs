//! The starting states and the threads that many models share.

use std::sync::Arc;

use biglock::node::{Decided, NodeThreads, Responder, SnapshotTaken};
use biglock::raft::{Ballot, ProcessCheck, RoleKind, StepContext};
use biglock::{Message, NodeId, Outside, ProposeError, Stopped, Time};

use super::{DEADLINE, NodeSpec, World, at, command, noop};

/// Methods that build a starting state. They run before the model's threads start, so loom does not
/// interleave them.
impl World {
    /// Creates a node and lets its election timeout expire, so that it requests votes. Returns the
    /// node and the `Ballot` that identifies its campaign.
    pub(crate) fn candidate(&self, spec: NodeSpec) -> (Arc<NodeThreads>, Ballot) {
        let (node, outside) = (self.node(spec), &mut Outside::claim("election"));
        node.monitor().tick(outside, DEADLINE);
        let ballot = node.election_iteration(outside, None);
        (node, ballot.expect("it runs").expect("it campaigns"))
    }

    /// Creates node 1 and makes it leader of `term` with node 2's vote. `term` must be one higher
    /// than the stored term in `spec`.
    pub(crate) fn leader(&self, spec: NodeSpec, term: u64) -> Arc<NodeThreads> {
        let (node, ballot) = self.candidate(spec);
        let outside = &mut Outside::claim("election");
        if node.status(outside).role != RoleKind::Leader {
            node.receive(outside, self.vote(2, term, 1));
        }
        finish_election(&node, outside, ballot);
        assert_eq!(self.leader_of(term), Some(NodeId(1)));
        node
    }

    /// Creates the leader of a three-node cluster, with node ID 1 and in term 1. Its no-op entry is
    /// already written, committed and applied.
    pub(crate) fn settled_leader(&self) -> Arc<NodeThreads> {
        let node = self.leader(NodeSpec::new(1, 3), 1);
        let outside = &mut Outside::claim("disk");
        node.disk_iteration(outside).expect("it runs");
        node.receive(outside, self.acknowledged(2, 1, 1, 1));
        node.apply_iteration(outside).expect("it runs");
        node
    }

    /// Creates a node, and tells the specification that node 2 won term 1 with node 3's vote. The
    /// model can then send the new node messages from that leader.
    pub(crate) fn follower(&self, spec: NodeSpec) -> Arc<NodeThreads> {
        let node = self.node(spec);
        self.elected(2, 1, 3);
        node
    }

    /// Creates node 1 as a follower of node 2 in term 1. It has received the leader's no-op and the
    /// command "a", and knows that both are committed.
    pub(crate) fn follower_with_command(&self, spec: NodeSpec) -> Arc<NodeThreads> {
        let node = self.follower(spec);
        let entries = self.append((2, 1, 1), at(0, 0), vec![noop(1), command(1, "a")], 2);
        node.receive(&mut Outside::claim("receiver"), entries);
        node
    }
}

/// Methods that each add one thread to the model.
impl World {
    /// Like [`World::thread`], but also passes the world and `node` to `body`.
    pub(crate) fn thread_with(
        &self,
        node: &Arc<NodeThreads>,
        name: &'static str,
        body: impl FnOnce(&World, &NodeThreads, &mut Outside) + Send + 'static,
    ) {
        let (world, node) = (self.clone(), node.clone());
        self.thread(name, move |outside| body(&world, &node, outside));
    }

    /// Adds the node's background thread called `name`, which runs until the node stops.
    pub(crate) fn node_thread(&self, node: &Arc<NodeThreads>, name: &'static str) {
        self.thread_with(node, name, move |_, node, outside| {
            run_loop(node, outside, name)
        });
    }

    /// Adds an election thread that finishes the campaign identified by `ballot`.
    pub(crate) fn count_votes(&self, node: &Arc<NodeThreads>, ballot: Ballot) {
        self.thread_with(node, "election", |_, node, outside| {
            finish_election(node, outside, ballot)
        });
    }

    /// Adds an election thread that waits for the next campaign to begin, and finishes it.
    pub(crate) fn campaign(&self, node: &Arc<NodeThreads>) {
        self.thread_with(node, "election", |_, node, outside| {
            run_election(node, outside);
        });
    }

    /// Adds a thread that delivers `messages` to `node`, one at a time. If there are none, the
    /// thread causes a spurious wake-up instead.
    pub(crate) fn receive(
        &self,
        node: &Arc<NodeThreads>,
        name: &'static str,
        messages: impl IntoIterator<Item = Message>,
    ) {
        let messages = messages.into_iter();
        let messages: Vec<_> = messages.map(|message| self.assume_sent(message)).collect();
        self.thread_with(node, name, |_, node, outside| {
            if messages.is_empty() {
                node.monitor().disturb(outside);
            }
            for message in messages {
                node.receive(outside, message);
            }
        });
    }

    /// Adds a thread that spuriously wakes all of the node's waiting threads, `times` times.
    pub(crate) fn disturb(&self, node: &Arc<NodeThreads>, times: usize) {
        self.thread_with(node, "waker", move |_, node, outside| {
            (0..times).for_each(|_| node.monitor().disturb(outside));
        });
    }

    /// Adds a thread that advances the node's clock to `to`.
    pub(crate) fn pass_time(&self, node: &Arc<NodeThreads>, to: Time) {
        self.thread_with(node, "time", move |_, node, outside| {
            node.monitor().tick(outside, to);
        });
    }

    /// Adds a thread that advances the node's clock to each of `moments`, and then stops the node.
    pub(crate) fn pass_time_and_stop(&self, node: &Arc<NodeThreads>, moments: &[Time]) {
        let moments = moments.to_vec();
        self.thread_with(node, "time", |_, node, outside| {
            for to in moments {
                node.monitor().tick(outside, to);
            }
            node.stop(outside, Stopped::Shutdown);
        });
    }
}

impl World {
    /// Like [`World::finally`], but passes the world to `check`.
    pub(crate) fn finally_with(&self, check: impl FnOnce(&World) + Send + 'static) {
        let world = self.clone();
        self.finally(move || check(&world));
    }

    /// Proposes a command, waits for its result, and checks the result against the committed log.
    pub(crate) fn propose_and_wait(
        &self,
        node: &NodeThreads,
        outside: &mut Outside,
        command: &'static str,
    ) -> Result<Decided, ProposeError> {
        let (caller, awaited) = Responder::promise();
        self.propose_then(node, outside, command, caller)?;
        let result = awaited.wait(outside).expect("every proposal is decided");
        self.decided(command, &result);
        Ok(result)
    }
}

/// Runs the main loop of the node's background thread called `thread`.
pub(crate) fn run_loop(node: &NodeThreads, outside: &mut Outside, thread: &str) {
    match thread {
        "election" => node.election_loop(outside),
        "leader" => node.leader_loop(outside),
        "disk" => node.disk_loop(outside),
        "apply" => node.apply_loop(outside),
        "snapshot" => node.snapshot_loop(outside),
        "transfer" => node.transfer_loop(outside),
        _ => panic!("a node has no thread {thread}"),
    }
}

/// Runs the election thread's loop until the campaign of `ballot` has ended, along with any
/// campaign that directly follows it, such as the real election after a pre-vote.
pub(crate) fn finish_election(node: &NodeThreads, outside: &mut Outside, ballot: Ballot) {
    let mut next = Some(ballot);
    while next.is_some() {
        next = node.election_iteration(outside, next).unwrap_or(None);
    }
}

/// Waits for the next campaign and finishes it. Returns false if none begins.
pub(crate) fn run_election(node: &NodeThreads, outside: &mut Outside) -> bool {
    let Ok(Some(ballot)) = node.election_iteration(outside, None) else {
        return false;
    };
    finish_election(node, outside, ballot);
    true
}

/// Advances a follower's clock to `now`, by which time a heartbeat must be overdue. Returns the
/// probe with which the follower's failure detector asks whether the leader's process is alive.
pub(crate) fn miss_heartbeat(node: &NodeThreads, outside: &mut Outside, now: Time) -> ProcessCheck {
    node.monitor().tick(outside, now);
    let check = node.monitor().enter(outside, "send heartbeats", |section| {
        section.raft.check_process(StepContext { now, random: 0 })
    });
    check.expect("a heartbeat is missing")
}

/// Requests a snapshot and waits for the result. `None` if the node refuses the request.
pub(crate) fn await_snapshot(node: &NodeThreads, outside: &mut Outside) -> Option<SnapshotTaken> {
    let (caller, awaited) = Responder::promise();
    node.snapshot(outside, caller).ok()?;
    let taken = awaited.wait(outside);
    Some(taken.expect("every waiting caller gets a result"))
}
