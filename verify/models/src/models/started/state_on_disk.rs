//! Models of state machines that keep their state on disk. After each applied batch,
//! [`Host`](crate::world::Host) checks that the batch's entries are in the node's on-disk log.

use biglock::{NodeId, Outside, ReadError, Stopped, Undecided};

use super::threads::{Source, has_caught_up, lagging, run_once};
use crate::harness::{Model, Topic};
use crate::world::{Cluster, Failure, HEARTBEAT, Loops, World};

const ON_DISK: Model = Model::about(Topic::Storage, &["section-8-once"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "state-on-disk-follows-the-log",
        property: "a state on disk gets a committed entry as soon as its own log has it durably",
        threads: 3,
        goals: &["something to write", "committed entries"],
        body: follows_the_log,
        ..ON_DISK
    },
    Model {
        name: "state-on-disk-batch",
        property: "a reply and a read wait for the end of the batch, and get its failure",
        threads: 2,
        goals: &["ended", "failed"],
        body: batch,
        ..ON_DISK
    },
    Model {
        name: "state-on-disk-restarts",
        property: "after a crash at any write, a node resumes at its state on disk and catches up",
        threads: 1,
        goals: &["resumes", "needs its snapshot", "storage", "state machine"],
        body: restarts,
        ..ON_DISK
    },
];

/// Node 3 learns that an entry is committed before it has written the entry. Its apply thread must
/// wait for the disk thread.
fn follows_the_log(world: &World) {
    world.state_on_disk(3);
    let mut cluster = Cluster::led(world, 3);
    let state = world.state_on_disk(3);
    cluster.pass(HEARTBEAT);
    cluster.withheld = Some((NodeId(3), Vec::new()));
    cluster.propose("a");
    cluster.settle();
    cluster.pass(HEARTBEAT);
    let (_, messages) = cluster.withheld.take().expect("it was set");
    let follower = cluster.member(3).node.clone();
    world.run.forget();
    run_once(world, &follower, "disk");
    run_once(world, &follower, "apply");
    world.thread("receiver", move |outside| {
        for message in messages {
            follower.internals().receive(outside, message);
        }
    });
    let there = world.clone();
    world.finally(move || {
        assert_eq!(there.ran(3, "a"), 1, "the command runs once");
        assert_eq!(state.index(), there.commit_index(), "the batch has ended");
        drop(cluster);
    });
}

/// The apply thread applies the committed command "a", while a caller waits for the reply or reads.
/// Neither may succeed before the state machine has finished the batch, which can fail.
fn batch(world: &World) {
    let (fails, reads) = (world.choose([false, true]), world.choose([false, true]));
    world.state_on_disk(1);
    let member = Cluster::led(world, 1).member(1).clone();
    let state = world.state_on_disk(1);
    let proposal = member.node.propose("a").expect("it leads");
    Loops::default().run_once("disk", member.node.internals());
    let index = world.commit_index();
    if fails {
        member.host.fail_after(0, Failure::Error);
    }
    let (there, node) = (world.clone(), member.node.clone());
    world.thread("apply", move |_| {
        Loops::default().run_once("apply", member.node.internals());
    });
    world.thread("caller", move |_| {
        // The harness requires each thread to begin by taking the node's lock, which this call
        // does.
        let is_leader = node.is_leader();
        let stopped = if reads {
            node.read_barrier().map_err(|why| match why {
                ReadError::Stopped(why) => why,
                why => panic!("{why}"),
            })
        } else {
            proposal.wait().map(drop).map_err(|why| match why {
                Undecided::Stopped(why) => why,
                why => panic!("{why}"),
            })
        };
        match stopped {
            Ok(()) if is_leader && state.index() == index => there.reached("ended"),
            Err(Stopped::StateMachineFailed(_)) if fails => there.reached("failed"),
            other => panic!("a caller gets {other:?} before the end of the batch"),
        }
    });
}

/// Restarts node 3 while it is catching up. Before the restart, either a write of its storage or
/// state machine fails, or its disk or apply thread is stuck. The on-disk state machine may also
/// lose its last batch.
fn restarts(world: &World) {
    let source = world.choose([Source::Log, Source::Snapshot]);
    let failures = (0..7).map(|calls| (Some(calls), None));
    let stuck = ["disk", "apply"].map(|thread| (None, Some((3, thread))));
    let (calls, stuck) = world.choose(failures.chain(stuck));
    let undone = world.choose([0, 1]);
    world.state_on_disk(3);
    let cluster = lagging(world, source);
    let state = world.state_on_disk(3);
    let script = move |cluster: &mut Cluster| {
        let member = cluster.member(3).clone();
        if let Some(calls) = calls {
            member.host.fail_after(calls, Failure::Error);
        }
        cluster.apart = stuck;
        cluster.propose("b");
        (0..2).for_each(|_| cluster.pass(HEARTBEAT));
        match member.node.shutdown() {
            Err(Stopped::StateMachineFailed(_)) => cluster.world.reached("state machine"),
            Err(Stopped::Storage(_)) => cluster.world.reached("storage"),
            other => other.expect("nothing else fails"),
        }
        state.undo(undone);
        cluster.apart = None;
        cluster.restart(3);
        let monitor = cluster.member(3).node.internals().monitor();
        let (applied, snapshot) =
            monitor.enter(&mut Outside::claim("operator"), "look", |section| {
                (section.raft.applied(), section.raft.log().before().index)
            });
        if state.index() < snapshot {
            cluster.world.reached("needs its snapshot");
        } else {
            assert_eq!(applied, state.index(), "a node resumes at its state");
            cluster.world.reached("resumes");
        }
        let is_done = cluster.pass_until(has_caught_up);
        let is_done = is_done && state.index() == cluster.world.commit_index();
        assert!(is_done, "a restarted node never catches up");
    };
    cluster.run(script, |_| ());
}
