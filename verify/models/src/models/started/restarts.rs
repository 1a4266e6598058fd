//! Nodes that start on what an earlier run has stored, and stored data that cannot be read.

use biglock::Stopped;

use super::STARTED;
use super::threads::{Source, has_caught_up, lagging};
use crate::harness::Model;
use crate::world::{Cluster, Failure, HEARTBEAT, World};

pub const MODELS: &[Model] = &[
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
        let is_done = cluster.pass_until(has_caught_up);
        assert!(is_done, "a follower never catches up");
        let stops = id == 3 && member.host.has_failed();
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
