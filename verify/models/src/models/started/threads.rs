//! Models that race individual node threads against the rest of the cluster, while a command is
//! committed or a follower catches up.

use std::sync::Arc;
use std::task::Wake;

use biglock::{Node, NodeId, Outside, Stopped};

use super::STARTED;
use crate::harness::Model;
use crate::world::{Cluster, HEARTBEAT, Loops, Task, World};

pub const MODELS: &[Model] = &[
    Model {
        name: "started-commit",
        property: "the disk thread and the apply thread of a started node commit and apply a caller's command",
        threads: 3,
        goals: &["something to write", "committed entries", "committed"],
        body: commit,
        ..STARTED
    },
    Model {
        name: "started-receivers",
        property: "two threads deliver any two messages of a history to a follower, which then catches up",
        threads: 2,
        goals: &["sends", "writes to the disk"],
        body: receivers,
        ..STARTED
    },
    Model {
        name: "started-log-reader",
        property: "a follower gets the entries that the leader has only on disk, whatever happens during the read",
        rules: &["wake-up", "ends"],
        threads: 2,
        goals: &[
            "chunks of a snapshot",
            "reads the log",
            "a leader steps down",
        ],
        body: log_reader,
        ..STARTED
    },
];

/// Adds a model thread that runs one loop iteration of the named node thread.
pub(super) fn run_once(world: &World, node: &Arc<Node>, thread: &'static str) {
    let node = node.clone();
    world.thread(thread, move |_| {
        Loops::default().run_once(thread, node.internals());
    });
}

fn commit(world: &World) {
    let member = Cluster::led(world, 1).member(1).clone();
    run_once(world, &member.node, "disk");
    run_once(world, &member.node, "apply");
    let (there, node) = (world.clone(), member.node.clone());
    world.thread("caller", move |outside| {
        there
            .propose(node.internals(), outside, "a")
            .expect("it leads")
    });
    let there = world.clone();
    world.finally(move || {
        // The proposal's callback runs in the apply thread's next iteration.
        Loops::default().run_once("apply", member.node.internals());
        assert_eq!(there.ran(1, "a"), 1, "the command runs once");
        there.assert_all_decided();
    });
}

/// Holds back all messages to node 3 during two membership changes, a command and a leadership
/// transfer. Then delivers any two of these messages concurrently.
fn receivers(world: &World) {
    let mut cluster = Cluster::led(world, 3);
    cluster.withheld = Some((NodeId(3), Vec::new()));
    let leader = cluster.member(1).node.clone();
    for address in ["first", "second"] {
        let task = Task::new({
            let leader = leader.clone();
            async move {
                leader
                    .move_member_async(2, address)
                    .await
                    .expect("it leads")
            }
        });
        task.wake_by_ref();
        assert!(cluster.pass_until(|_| task.has_ended()));
    }
    cluster.propose("a");
    cluster.settle();
    let transfer = leader
        .internals()
        .begin_transfer(&mut Outside::claim("operator"), NodeId(2));
    transfer.expect("node 2 has caught up");
    cluster.settle();

    let (_, mut messages) = cluster.withheld.take().expect("it was set");
    let first = world.choose(0..messages.len() - 1);
    let second = messages.remove(world.choose(first + 1..messages.len()));
    messages.truncate(first + 1);
    let first = messages.pop().expect("it has this one");
    let follower = cluster.member(3).node.clone();
    let deliver = move |message| {
        let outside = &mut Outside::claim("receiver");
        follower.internals().receive(outside, message);
    };
    messages.into_iter().for_each(&deliver);
    let other = deliver.clone();
    world.thread("receiver", move |_| other(first));
    cluster.run(
        move |_| deliver(second),
        |cluster| {
            cluster.check_transports();
            assert_catches_up(cluster);
            cluster.check_transports();
        },
    );
}

/// Whether the lagging node 3 must catch up from the leader's on-disk log or from its snapshot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Log,
    Snapshot,
}

/// Node 1 leads. Node 3 has missed commands that are no longer in the memory of the leader.
pub(super) fn lagging(world: &World, source: Source) -> Cluster {
    Cluster::prepared(world, ("lagging", source as u64), || {
        let mut cluster = Cluster::elect(world, 3);
        cluster.leave_behind(source == Source::Snapshot);
        cluster
    })
}

/// Whether every running node has applied all committed entries.
pub(super) fn has_caught_up(cluster: &Cluster) -> bool {
    let mut views = cluster.members.iter().map(|member| member.host.view());
    views.all(|view| view.stopped || view.applied == cluster.world.commit_index())
}

pub(super) fn assert_catches_up(cluster: &mut Cluster) {
    let is_done = cluster.pass_until(has_caught_up);
    assert!(is_done, "a follower never catches up");
}

fn log_reader(world: &World) {
    let (id, thread) = (1, "transfer");
    let event = world.choose(["snapshot", "new leader", "stop"]);
    let mut cluster = lagging(world, Source::Log);
    cluster.apart = Some((id, thread));
    run_once(world, &cluster.member(id).node, thread);
    let script = move |cluster: &mut Cluster| {
        cluster.pass(HEARTBEAT);
        let leader = cluster.member(id).node.clone();
        let outside = &mut Outside::claim("operator");
        match event {
            "snapshot" => {
                cluster.propose("b");
                drop(leader.snapshot_async().started());
            }
            "new leader" => drop(leader.internals().begin_transfer(outside, NodeId(2))),
            _ => drop(leader.internals().stop(outside, Stopped::Shutdown)),
        }
        cluster.settle();
        if event == "new leader" {
            // Stepping down may have cancelled the transfer thread's work. Stop the node, so that
            // the thread does not wait forever.
            leader.internals().stop(outside, Stopped::Shutdown);
        }
    };
    cluster.run(script, assert_catches_up);
}
