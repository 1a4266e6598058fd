//! Models in which a node stops because of an error, a panic, a violated invariant or a shutdown,
//! and in which it restarts from its storage.

use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::Wake;

use biglock::node::Responder;
use biglock::raft::RoleKind;
use biglock::{Applied, FrozenState, Node, Outside, RestoreError, StateMachine, Stopped};
use bytes::Bytes;

use super::STARTED;
use super::threads::{Source, assert_catches_up, has_caught_up, lagging};
use crate::harness::Model;
use crate::models::lock::panic_in_section;
use crate::world::{
    Cluster, DEADLINE, Failure, HEARTBEAT, Host, Loops, THREADS, Task, World, run_election,
    run_loop,
};

pub const MODELS: &[Model] = &[
    Model {
        name: "started-failures",
        property: "any failed write, and any panic of storage, transport or state machine, stops the node and ends its calls",
        threads: 1,
        goals: &["an error", "a panic", "all calls were tried"],
        body: failures,
        ..STARTED
    },
    Model {
        name: "started-broken",
        property: "after a broken invariant, each thread of the node ends and releases the callers",
        threads: 2,
        goals: &["stopped while it waited"],
        body: broken,
        ..STARTED
    },
    Model {
        name: "started-reports",
        property: "no call reports a stopped node as the leader",
        threads: 2,
        goals: &["leads", "stopped"],
        body: reports,
        ..STARTED
    },
    Model {
        name: "started-long-snapshot",
        property: "a stop ends the writing of a long snapshot, and no part of it is kept",
        threads: 2,
        goals: &["complete", "interrupted"],
        body: long_snapshot,
        ..STARTED
    },
    Model {
        name: "started-restarts",
        property: "after any failed write, a node restarts on its disk and catches up",
        threads: 1,
        goals: &["after a failure", "after a shutdown"],
        body: restarts,
        ..STARTED
    },
    Model {
        name: "started-unreadable",
        property: "a failed read for a follower is repeated; a failed restore stops with its cause",
        threads: 1,
        goals: &["continues", "storage", "state machine"],
        body: unreadable,
        ..STARTED
    },
];

/// A strict upper bound on the number of calls that a node makes to its storage, transport and
/// state machine in the `failures` model.
const MAX_CALLS: u32 = 32;

/// Fails one call to the storage, transport or state machine while API calls are pending. The model
/// has only one thread, because loom cannot switch threads during a panic.
fn failures(world: &World) {
    let source = world.choose([Source::Log, Source::Snapshot]);
    let (id, failure) = (
        world.choose([1, 3]),
        world.choose([Failure::Error, Failure::Panic]),
    );
    let calls = world.choose(0..=MAX_CALLS);
    let cluster = lagging(world, source);
    let (there, member) = (world.clone(), cluster.member(id).clone());
    let script = move |cluster: &mut Cluster| {
        let node = &member.node;
        let proposal = node.propose("own");
        let (read, snapshot) = (
            node.read_barrier_async().started(),
            node.snapshot_async().started(),
        );
        let tasks = [
            Task::new(async move {
                if let Ok(proposal) = proposal {
                    drop(proposal.await);
                }
            }),
            Task::new(async move { drop(read.await) }),
            Task::new(async move { drop(snapshot.await) }),
        ];
        tasks.iter().for_each(Wake::wake_by_ref);
        member.host.fail_after(calls, failure);
        let _panicked = catch_unwind(AssertUnwindSafe(|| {
            (0..2).for_each(|_| cluster.pass(HEARTBEAT))
        }));
        if !member.host.has_failed() {
            member.host.fail_after(u32::MAX, failure);
            assert!(
                cluster.pass_until(|_| tasks.iter().all(|task| task.has_ended())),
                "a task is never woken"
            );
            return there.reached("all calls were tried");
        }
        assert!(calls < MAX_CALLS, "the model must let later calls fail too");
        assert_eq!(
            reports_of_leading(&member.node),
            [false; 5],
            "a failed node leads"
        );
        assert!(
            tasks.iter().all(|task| task.has_ended()),
            "a task still waits on a failed node"
        );
        match (failure, member.node.shutdown()) {
            (Failure::Error, Err(Stopped::Storage(_))) => there.reached("an error"),
            (Failure::Panic, Err(Stopped::Panicked { .. })) => there.reached("a panic"),
            (_, other) => panic!("after {failure:?} the node reports {other:?}"),
        }
    };
    cluster.run(script, |cluster| {
        assert!(
            cluster.pass_until(has_caught_up),
            "the other nodes do not continue"
        );
    });
}

fn broken(world: &World) {
    let thread = world.choose(THREADS);
    let cluster = Cluster::led(world, 2);
    cluster.propose("a");
    let node = cluster.member(1).node.clone();
    world.thread(thread, move |outside| {
        run_loop(node.internals(), outside, thread)
    });
    let script = |cluster: &mut Cluster| {
        let monitor = cluster.member(1).node.internals().monitor();
        panic_in_section(monitor, &mut Outside::claim("receiver"), |_| ());
    };
    cluster.run(script, |cluster| cluster.world.assert_all_decided());
}

/// Asks the node whether it leads, in five different ways. Returns the answers in the order asked.
fn reports_of_leading(node: &Node) -> [bool; 5] {
    let status = node.status();
    [
        status.role == RoleKind::Leader,
        status.leader.is_some(),
        node.is_leader(),
        node.leadership().leader.is_some(),
        node.metrics().leads > 0,
    ]
}

fn reports(world: &World) {
    let cluster = Cluster::led(world, 1);
    let (there, node) = (world.clone(), cluster.member(1).node.clone());
    world.thread("caller", move |_| {
        let leads = reports_of_leading(&node);
        assert!(
            leads.is_sorted_by_key(|leads| !leads),
            "a stopped node is reported as the leader"
        );
        there.reached(if leads[0] { "leads" } else { "stopped" });
        assert!(node.max_command_bytes() > 0, "the settings outlast a stop");
        assert!(matches!(node.wait_until_stopped(), Stopped::Shutdown));
        assert_eq!(
            reports_of_leading(&node),
            [false; 5],
            "a stopped node is reported as the leader"
        );
    });
    cluster.run(
        |cluster| cluster.member(1).node.shutdown().expect("it ran"),
        |_| (),
    );
}

/// A state machine whose snapshot is so large that the snapshot thread checks for a shutdown
/// partway through writing it.
struct LongState(World);

impl StateMachine for LongState {
    fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&mut self) -> Bytes {
        unreachable!("a node with snapshot files freezes its state")
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        unreachable!("the node neither restarts nor follows")
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        Box::new(LongState(self.0.clone()))
    }
}

impl FrozenState for LongState {
    fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        output.write_all(&vec![0; 4 << 20])?;
        let written = output.write_all(b"end");
        self.0.reached(if written.is_ok() {
            "complete"
        } else {
            "interrupted"
        });
        written
    }
}

fn long_snapshot(world: &World) {
    let node = Host::new(world, 1).assemble_with(1, LongState(world.clone()));
    let outside = &mut Outside::claim("election");
    node.monitor().tick(outside, DEADLINE);
    assert!(run_election(&node, outside), "it campaigns");
    let mut loops = Loops::default();
    loops.run_once("disk", &node);
    loops.run_once("apply", &node);
    node.snapshot(outside, Responder::call(|_, _| ()))
        .expect("it runs");
    loops.run_once("apply", &node);
    world.pass_time_and_stop(&node, &[]);
    world.thread("snapshot", move |outside| {
        loops.run_once("snapshot", &node);
        let length = node.metrics(outside).snapshot_bytes;
        assert!(
            length == 0 || length > 4 << 20,
            "a part of a snapshot is kept"
        );
    });
}

fn restarts(world: &World) {
    let source = world.choose([Source::Log, Source::Snapshot]);
    let (id, calls) = (world.choose([1, 3]), world.choose(0..8));
    let script = move |cluster: &mut Cluster| {
        let member = cluster.member(id).clone();
        member.host.fail_after(calls, Failure::Error);
        cluster.propose("b");
        (0..2).for_each(|_| cluster.pass(HEARTBEAT));
        cluster.world.reached(match member.node.shutdown() {
            Ok(()) => "after a shutdown",
            Err(_) => "after a failure",
        });
        cluster.restart(id);
        let length = cluster.member(id).node.metrics().snapshot_bytes;
        assert_eq!(
            length,
            member.host.snapshot_length().unwrap_or(0),
            "the snapshot's length"
        );
        let is_done = cluster.pass_until(|cluster| {
            has_caught_up(cluster) && cluster.member(id).node.leadership().leader.is_some()
        });
        let runs = !cluster.member(id).host.view().stopped;
        assert!(is_done && runs, "a restarted node never catches up");
        cluster.check_transports();
    };
    lagging(world, source).run(script, |_| ());
}

fn unreadable(world: &World) {
    let source = world.choose([Source::Log, Source::Snapshot]);
    let (id, calls) = (world.choose([1, 3]), world.choose(0..3));
    let failure = world.choose([Failure::Read, Failure::Restore]);
    let script = move |cluster: &mut Cluster| {
        let member = cluster.member(id).clone();
        member.host.fail_after(calls, failure);
        assert_catches_up(cluster);
        // The first read of a received snapshot only checks its length, so it may fail harmlessly.
        let checks_length = failure == Failure::Read && calls == 0;
        let stops = id == 3 && member.host.has_failed() && !checks_length;
        match (failure, stops, member.node.shutdown()) {
            (_, false, Ok(())) if member.host.has_failed() => cluster.world.reached("continues"),
            (_, false, Ok(())) => {}
            (Failure::Read, true, Err(Stopped::Storage(_))) => cluster.world.reached("storage"),
            (Failure::Restore, true, Err(Stopped::StateMachine(_))) => {
                cluster.world.reached("state machine");
            }
            (.., other) => panic!("after {failure:?} node {id} reports {other:?}"),
        }
    };
    lagging(world, source).run(script, |_| ());
}
