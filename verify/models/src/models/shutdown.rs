//! Models that shut a node down in every state in which a thread can be waiting. Two of the models
//! act like an application: they start a [`Node`] with its own threads, and join those threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use biglock::node::{NodeThreads, Responder};
use biglock::{
    Node, NodeId, Outside, ProposeError, ReadError, Stopped, TransferError, Undecided, WaitError,
};

use crate::harness::{Model, Size, Start, Topic};
use crate::world::{DEADLINE, NodeSpec, World, await_snapshot, request, run_election};

const SHUTDOWN: Model = Model::about(Topic::Shutdown, &["ends"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "shutdown-follower",
        property: "shutdown joins all threads of the node, even if they wait",
        threads: 5,
        goals: &[
            "the election deadline",
            "the next heartbeat",
            "something to write",
            "committed entries",
        ],
        start: Start::Free,
        body: join_follower,
        ..SHUTDOWN
    },
    Model {
        name: "shutdown-candidate",
        property: "shutdown ends a candidate that waits for votes or writes its own vote",
        threads: 4,
        goals: &["votes", "the next heartbeat", "something to write"],
        body: candidate,
        ..SHUTDOWN
    },
    Model {
        name: "shutdown-leader",
        property: "shutdown ends a leader that waits for its next heartbeat, or writes and applies its first entry",
        threads: 4,
        goals: &[
            "the next heartbeat",
            "something to write",
            "committed entries",
            "applied",
        ],
        body: leader,
        ..SHUTDOWN
    },
    Model {
        name: "shutdown-receiving",
        property: "shutdown ends a node that handles a message or writes",
        threads: 4,
        goals: &["the vote was sent", "the vote was not sent"],
        body: receiving,
        ..SHUTDOWN
    },
    Model {
        name: "shutdown-watched",
        property: "a caller that waits for a leader learns of the shutdown",
        threads: 4,
        goals: &["a caller waits"],
        body: watched,
        ..SHUTDOWN
    },
    Model {
        name: "shutdown-asked",
        property: "a caller that waits for a proposal, a read, a snapshot or a transfer learns of the shutdown, in every state of the node",
        size: Size::Larger,
        threads: 4,
        goals: &[
            "proposal",
            "read",
            "snapshot",
            "transfer",
            "something to write",
            "committed entries",
        ],
        body: one_call,
        ..SHUTDOWN
    },
    Model {
        name: "shutdown-twice",
        property: "if two threads stop a node, both calls return, and one was first",
        threads: 4,
        goals: &["stopped by the other"],
        body: twice,
        ..SHUTDOWN
    },
];

pub const TWO_CALLERS: &[Model] = &[
    Model {
        name: "wider-asked",
        property: "two callers that wait for different results both learn of the shutdown",
        size: Size::Larger,
        goals: &[
            "proposal",
            "read",
            "snapshot",
            "transfer",
            "something to write",
        ],
        body: two_calls,
        ..SHUTDOWN
    },
    Model {
        name: "wider-asked-small",
        property: "two callers that wait for the same snapshot both learn of the shutdown",
        threads: 3,
        goals: &["snapshot"],
        body: |world| world.pass_time_and_stop(&two_callers(world, ["snapshot"; 2]), &[]),
        ..SHUTDOWN
    },
];

pub const WIDER: &[Model] = &[Model {
    name: "wider-shutdown-asked",
    property: "shutdown of a leader ends its proposal or read, joins all threads, and closes the storage",
    threads: 5,
    goals: &[
        "stopped while it waited",
        "a read ended",
        "something to write",
        "restarts with the proposal",
        "restarts without the proposal",
    ],
    start: Start::Free,
    body: join_leader,
    ..SHUTDOWN
}];

/// Shuts node 1 down, and starts a new instance on the same disk while the old `Node` handle still
/// exists. Returns the new instance's last log index.
fn shut_down_and_restart(world: &World, node: &Node) -> u64 {
    assert!(node.shutdown().is_ok());
    world.closed(1);
    let released = world.released();
    assert!(
        released.contains(&"storage"),
        "the storage is still open when shutdown returns"
    );
    let why = "a receiving thread may write until the transport has stopped";
    assert_eq!(released, ["transport", "storage"], "{why}");
    let next = world.restart(NodeSpec::new(1, 3));
    next.status(&mut Outside::caller()).last_log.index
}

fn join_follower(world: &World) {
    let node = Node::run(world.node(NodeSpec::new(1, 3))).expect("the model gives threads");
    world.settle();
    world.explore();
    shut_down_and_restart(world, &node);
}

/// Runs a leader with all its threads. A caller begins a proposal or a read, and then shuts it
/// down.
fn join_leader(world: &World) {
    let threads = world.settled_leader();
    let node = Node::run(threads.clone()).expect("the model gives threads");
    let (proposes, before) = (world.choose([true, false]), world.disk(1).log.last().index);
    world.settle();
    world.explore();
    let outside = &mut Outside::claim("caller");
    let (proposer, reply) = Responder::promise();
    let (reader, read) = Responder::promise();
    let is_accepted = if proposes {
        world.propose_then(&threads, outside, "a", proposer).is_ok()
    } else {
        threads.read(outside, reader).is_ok()
    };
    assert!(is_accepted, "it leads");
    let last = shut_down_and_restart(world, &node);
    if proposes {
        world.reached(if last > before {
            "restarts with the proposal"
        } else {
            "restarts without the proposal"
        });
        let result = reply.wait(outside).expect("every proposal is decided");
        world.decided("a", &result);
    } else {
        let end = read.wait(outside).expect("every read is answered");
        assert!(end.is_err(), "no node confirmed its leadership");
        world.reached("a read ended");
    }
}

/// Adds the named node threads, and another thread that stops the node.
fn run_and_stop(world: &World, node: &Arc<NodeThreads>, threads: &[&'static str]) {
    for name in threads {
        world.node_thread(node, name);
    }
    world.pass_time_and_stop(node, &[]);
}

fn candidate(world: &World) {
    let node = world.node(NodeSpec::new(1, 3));
    node.monitor().tick(&mut Outside::claim("time"), DEADLINE);
    run_and_stop(world, &node, &["election", "leader", "disk"]);
}

fn leader(world: &World) {
    // The node is the only member of its cluster, so it elects itself.
    let (node, outside) = (world.node(NodeSpec::new(1, 1)), &mut Outside::claim("time"));
    node.monitor().tick(outside, DEADLINE);
    run_election(&node, outside);
    run_and_stop(world, &node, &["leader", "disk", "apply"]);
    world.finally_with(move |world| {
        if node.status(&mut Outside::claim("caller")).applied_index > 0 {
            world.reached("applied");
        }
    });
}

fn receiving(world: &World) {
    let node = world.node(NodeSpec::new(1, 3));
    world.receive(&node, "receiver", [request(2, 1, 1)]);
    world.pass_time_and_stop(&node, &[]);
    world.node_thread(&node, "leader");
    world.node_thread(&node, "election");
    world.finally_with(|world| match world.vote_of(1, 1) {
        Some(_) => world.reached("the vote was sent"),
        None => world.reached("the vote was not sent"),
    });
}

fn watched(world: &World) {
    let node = world.node(NodeSpec::new(1, 3));
    world.thread_with(&node, "caller", |_, node, outside| {
        let end = node.await_leadership(outside, None, |seen| seen.leader.is_some());
        assert!(matches!(end, Err(WaitError::Stopped(Stopped::Shutdown))));
    });
    world.pass_time_and_stop(&node, &[]);
    world.node_thread(&node, "leader");
    world.node_thread(&node, "election");
}

const CALLS: [&str; 4] = ["proposal", "read", "snapshot", "transfer"];

/// Adds one caller thread for each `(name, call)`. `call` is one of [`CALLS`], and `name` is the
/// thread's name, which a proposal also uses as its command. Each kind of call has a reachability
/// goal of the same name, which is reached if the shutdown interrupts the call.
fn callers(world: &World, node: &Arc<NodeThreads>, calls: &[(&'static str, &'static str)]) {
    let has_transfer = calls.iter().any(|&(_, call)| call == "transfer");
    for &(name, call) in calls {
        world.thread_with(node, name, move |world, node, outside| {
            let is_stopped = match call {
                "proposal" => match world.propose_and_wait(node, outside, name) {
                    Ok(result) => matches!(result, Err(Undecided::Stopped(_))),
                    Err(ProposeError::Stopped(_)) => false,
                    Err(ProposeError::Transferring) if has_transfer => false,
                    Err(other) => panic!("it leads until it stops: {other}"),
                },
                "read" => matches!(world.read(node, outside), Err(ReadError::Stopped(_))),
                "snapshot" => matches!(await_snapshot(node, outside), Some(Err(_))),
                _ => {
                    let end = node.transfer(outside, NodeId(2));
                    matches!(end, Err(TransferError::Stopped(_)))
                }
            };
            if is_stopped {
                world.reached(call);
            }
        });
    }
    world.finally_with(World::assert_all_decided);
}

/// Stops a leader while its disk and apply threads run, and one caller waits for a result.
fn one_call(world: &World) {
    let call = world.choose(CALLS);
    let node = match call {
        // Use a leader that has applied an entry. Otherwise there would be no new state to
        // snapshot, and the call would not wait.
        "snapshot" => world.settled_leader(),
        _ => world.leader(NodeSpec::new(1, 3), 1),
    };
    callers(world, &node, &[("caller", call)]);
    run_and_stop(world, &node, &["disk", "apply"]);
}

fn two_callers(world: &World, [first, second]: [&'static str; 2]) -> Arc<NodeThreads> {
    let node = world.settled_leader();
    callers(world, &node, &[("caller a", first), ("caller b", second)]);
    node
}

fn two_calls(world: &World) {
    let first = world.choose(0..CALLS.len());
    let second = world.choose(first..CALLS.len());
    let node = two_callers(world, [CALLS[first], CALLS[second]]);
    run_and_stop(world, &node, &["disk"]);
}

fn twice(world: &World) {
    let node = world.node(NodeSpec::new(1, 3));
    world.node_thread(&node, "election");
    world.node_thread(&node, "disk");
    let firsts = Arc::new(AtomicUsize::new(0));
    for name in ["caller a", "caller b"] {
        let firsts = firsts.clone();
        world.thread_with(&node, name, move |world, node, outside| {
            match node.stop(outside, Stopped::Shutdown) {
                None => _ = firsts.fetch_add(1, Ordering::Relaxed),
                Some(_) => world.reached("stopped by the other"),
            }
        });
    }
    world.finally(move || assert_eq!(firsts.load(Ordering::Relaxed), 1, "one was first"));
}
