//! Each public call of a node, blocking and async, at every moment of each event in its cluster.
//!
//! The same properties hold for all: the call ends; what it reports is true at that moment; and it
//! succeeds if nothing has failed.

use std::error::Error;
use std::sync::Arc;
use std::task::Wake;
use std::time::Duration;

use biglock::lock::promise;
use biglock::raft::Change;
use biglock::{Leadership, Members, NodeId, Outside, SessionReply, SessionRequest, Stopped, Term};

use super::cluster::{Cluster, Member};
use super::task::Task;
use crate::loom::harness::{GATED, Model};
use crate::loom::probe;
use crate::loom::world::{Failure, HEARTBEAT, TIMEOUT, World};

pub const MODELS: &[Model] = &[
    Model {
        name: "started-commands",
        property: "a proposal on a started node gets a true result, and only the apply thread runs the user's code",
        threads: 2,
        goals: &["succeeded", "failed", "applies a command"],
        body: |world| {
            model(
                world,
                &[(1, Call::Propose), (1, Call::Callback), (1, Call::Session)],
            )
        },
        ..GATED
    },
    Model {
        name: "started-reads",
        property: "a read barrier or a snapshot includes all that came before it, on a leader and on a follower",
        threads: 2,
        goals: &["succeeded", "failed", "saves a snapshot"],
        body: |world| {
            model(
                world,
                &[(1, Call::Read), (2, Call::Read), (1, Call::Snapshot)],
            )
        },
        ..GATED
    },
    Model {
        name: "started-watches",
        property: "a wait for an entry or for another leader ends when its goal is reached, and not before",
        threads: 2,
        goals: &["succeeded", "failed", "a change of leadership"],
        body: |world| {
            model(
                world,
                &[
                    (2, Call::AwaitApplied),
                    (1, Call::AwaitChange),
                    (1, Call::AwaitLeader),
                    (1, Call::AwaitStop),
                ],
            )
        },
        ..GATED
    },
    Model {
        name: "started-hand-over",
        property: "a transfer, also that of a shutdown, ends, and reports success only if the successor leads",
        threads: 2,
        goals: &["succeeded", "failed", "the transfer"],
        body: |world| {
            model(
                world,
                &[
                    (1, Call::Transfer),
                    (1, Call::ForceTransfer),
                    (1, Call::HandOver),
                ],
            )
        },
        ..GATED
    },
    Model {
        name: "started-member-changes",
        property: "a change of the members waits until it may begin, and reports success only if it is committed",
        threads: 2,
        goals: &["succeeded", "failed", "replies"],
        body: |world| {
            model(
                world,
                &[
                    (1, Call::RemoveLeader),
                    (1, Call::ForceLearner),
                    (1, Call::Move),
                    (1, Call::Promote),
                ],
            )
        },
        ..GATED
    },
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    Propose,
    Callback,
    Read,
    Snapshot,
    AwaitApplied,
    AwaitChange,
    Transfer,
    HandOver,
    RemoveLeader,
    ForceLearner,
    Move,
    Promote,
    Session,
    AwaitLeader,
    AwaitStop,
    ForceTransfer,
}

/// What happens to the two nodes meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    /// The leader commits another command.
    Command,
    /// The leadership moves to node 2.
    NewLeader,
    /// The network fails for longer than every timeout.
    Partition,
    /// The next write of the called node fails.
    DiskError,
}

fn model(world: &World, calls: &[(u64, Call)]) {
    let (id, call) = world.choose(calls.iter().copied());
    let blocks = call == Call::HandOver || call != Call::Callback && world.choose([false, true]);
    let event = world.choose(events(call).iter().copied());
    let mut cluster = prepare(world, call);
    cluster.tick(Duration::from_millis(1));
    let (there, member) = (world.clone(), cluster.member(id).clone());
    let task = Task::new(async move {
        match make(call, blocks, &there, &member).await {
            Ok(()) => there.reached("succeeded"),
            Err(why) => {
                let may_fail = event != Event::Command || member.host.view().stopped;
                assert!(may_fail, "{call:?} fails in a healthy cluster: {why}");
                there.reached("failed");
            }
        }
    });
    let started = task.clone();
    world.thread("caller", move |_| started.wake());
    let script = move |cluster: &mut Cluster| {
        happen(event, cluster, id);
        if blocks {
            stop(cluster.member(id));
        }
    };
    cluster.run(script, move |cluster| check_end(cluster, id, call, &task));
}

/// A call that shares most of its code with another one meets only some events.
fn events(call: Call) -> &'static [Event] {
    use Event::*;
    match call {
        Call::AwaitLeader | Call::ForceTransfer | Call::Promote => &[Command],
        Call::AwaitStop => &[DiskError],
        _ => &[Command, NewLeader, Partition, DiskError],
    }
}

fn prepare(world: &World, call: Call) -> Cluster {
    let mut cluster = match call {
        Call::AwaitLeader => Cluster::new(world, 1),
        Call::ForceTransfer => Cluster::led(world, 3),
        _ => Cluster::led(world, 2),
    };
    if call == Call::Promote {
        cluster.add_learner();
    } else if call == Call::ForceTransfer {
        // The target is silent for so long that an ordinary transfer is refused.
        world.cut(1, 2);
        (0..3).for_each(|_| cluster.pass(HEARTBEAT));
        world.mend();
    }
    cluster
}

fn happen(event: Event, cluster: &mut Cluster, id: u64) {
    match event {
        Event::Command | Event::DiskError => {
            if event == Event::DiskError {
                cluster.member(id).host.fail_after(0, Failure::Error);
            }
            cluster.propose("other");
            cluster.pass(HEARTBEAT);
        }
        Event::NewLeader => {
            let leader = cluster.member(1).node.internals();
            let _refused = leader.begin_transfer(&mut Outside::claim("operator"), NodeId(2));
            cluster.settle();
        }
        Event::Partition => {
            cluster.world.cut(1, 2);
            cluster.pass(5 * TIMEOUT);
        }
    }
}

fn stop(member: &Member) {
    let outside = &mut Outside::claim("operator");
    member.node.internals().stop(outside, Stopped::Shutdown);
}

fn check_end(cluster: &mut Cluster, id: u64, call: Call, task: &Arc<Task>) {
    if matches!(
        call,
        Call::AwaitApplied | Call::AwaitChange | Call::AwaitLeader | Call::AwaitStop
    ) {
        // These have no timeout.
        cluster.pass(HEARTBEAT);
        stop(cluster.member(id));
    }
    let has_ended = cluster.pass_until(|_| task.has_ended());
    assert!(
        has_ended,
        "the task that awaits {call:?} on node {id} is never woken"
    );
    cluster.check_transports();
    stop(cluster.member(1));
    cluster.world.all_told();
}

/// Makes the call, and checks what a success promises.
pub(super) async fn make(
    call: Call,
    blocks: bool,
    world: &World,
    member: &Member,
) -> Result<(), Box<dyn Error>> {
    let Member { id, node, host, .. } = member;
    let (committed, before) = (world.commit_index(), host.view());
    let is_committed = |has: fn(&Members) -> bool| {
        let members = world.committed_members();
        assert!(
            members.as_ref().is_some_and(has),
            "{call:?} succeeds, and is not committed"
        );
    };
    match call {
        Call::Propose => {
            let proposal = node.propose("own")?;
            let reply = if blocks {
                proposal.wait()
            } else {
                proposal.await
            }?;
            assert!(
                reply == "own" && world.ran(*id, "own") == 1,
                "the reply {reply:?} is not that of the command"
            );
        }
        Call::Callback => {
            let ((promise, awaited), host) = (promise(), host.clone());
            node.propose_then("own", move |outside, decided| {
                probe::assert_unlocked("runs a callback");
                let thread = outside.thread();
                assert!(
                    thread == "apply" || host.view().stopped,
                    "thread {thread} runs a callback"
                );
                promise.fulfill(outside, decided);
            })?;
            awaited
                .await
                .expect("a callback runs, and is not dropped")?;
            assert_eq!(world.ran(*id, "own"), 1, "the command runs once");
        }
        Call::Read => {
            if blocks {
                node.read_barrier()
            } else {
                node.read_barrier_async().await
            }?;
            assert!(
                host.view().applied >= committed,
                "a read misses entry {committed}"
            );
        }
        Call::Snapshot => {
            let taken = if blocks {
                node.snapshot()
            } else {
                node.snapshot_async().await
            }?;
            assert!(
                taken.index >= before.applied,
                "a snapshot lacks an applied entry"
            );
            let stored = world.disk(*id).snapshot.map(|stored| stored.last);
            assert!(
                stored >= Some(taken),
                "a snapshot is reported before it is durable"
            );
        }
        Call::AwaitApplied => {
            match blocks {
                true => node.wait_for_applied(committed, Duration::MAX)?,
                false => node.wait_for_applied_async(committed).await?,
            }
            assert!(
                host.view().applied >= committed,
                "entry {committed} is not applied yet"
            );
        }
        Call::AwaitChange => {
            let seen = Leadership {
                term: Term(1),
                leader: Some(NodeId(1)),
            };
            let next = match blocks {
                true => node.wait_for_change(seen, None)?,
                false => node.wait_for_change_async(seen).await?,
            };
            assert_ne!(next, seen, "the leadership has not changed yet");
        }
        Call::AwaitLeader => {
            let next = match blocks {
                true => node.wait_for_leader(Duration::MAX)?,
                false => node.wait_for_leader_async().await?,
            };
            let leader = world.leader_of(next.term.0);
            assert!(
                leader.is_some() && next.leader == leader,
                "{next:?} is not true"
            );
        }
        Call::AwaitStop => {
            let why = match blocks {
                true => node.wait_until_stopped(),
                false => node.wait_until_stopped_async().await,
            };
            assert!(host.view().stopped, "the node has not stopped yet");
            let has_failed = matches!(why, Stopped::Storage(_));
            assert_eq!(has_failed, host.has_failed(), "the cause is not {why:?}");
        }
        Call::Session => {
            let call = node.call(SessionRequest::Open { patience: TIMEOUT })?;
            let reply = if blocks { call.wait() } else { call.await }?;
            let new = committed + 1..=host.view().applied;
            assert!(
                matches!(reply, SessionReply::Opened { session } if new.contains(&session)),
                "{reply:?} does not name an applied entry"
            );
        }
        Call::Promote => {
            let change = &Change::Promote(NodeId(3));
            match blocks {
                true => node.change_members(change),
                false => node.change_members_async(change).await,
            }?;
            is_committed(|members| members.votes(NodeId(3)));
            let stored = world.disk(3).log.last().index;
            assert!(
                stored >= committed,
                "a learner is promoted before it has caught up"
            );
        }
        Call::Transfer | Call::ForceTransfer => {
            let next = match (call, blocks) {
                (Call::Transfer, true) => node.transfer_leadership(2),
                (Call::Transfer, false) => node.transfer_leadership_async(2).await,
                (_, true) => node.force_transfer_leadership(2),
                (_, false) => node.force_transfer_leadership_async(2).await,
            }?;
            let leaders = [next.leader, world.leader_of(next.term.0)];
            assert_eq!(leaders, [Some(NodeId(2)); 2], "the target leads");
        }
        Call::HandOver => {
            if !node
                .internals()
                .hand_over_leadership(&mut Outside::claim("caller"))
            {
                return Err("no other node leads".into());
            }
            assert_eq!(world.leader_of(2), Some(NodeId(2)), "the successor leads");
        }
        Call::RemoveLeader => {
            let change = &Change::Remove(NodeId(1));
            if blocks {
                node.change_members(change)
            } else {
                node.change_members_async(change).await
            }?;
            is_committed(|members| !members.contains(NodeId(1)));
        }
        Call::ForceLearner => {
            let change = &Change::AddLearner {
                id: NodeId(3),
                address: String::new(),
            };
            if blocks {
                node.force_change_members(change)
            } else {
                node.force_change_members_async(change).await
            }?;
            is_committed(|members| members.contains(NodeId(3)));
        }
        Call::Move => {
            if blocks {
                node.move_member(2, "new")
            } else {
                node.move_member_async(2, "new").await
            }?;
            is_committed(|members| members.iter().any(|(_, member)| member.address == "new"));
        }
    }
    Ok(())
}
