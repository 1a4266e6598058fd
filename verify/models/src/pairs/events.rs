//! Lists the events that the generated models race against API calls and against each other:
//! message arrivals, timers, faults, and single iterations of a node thread's loop.

use std::sync::Arc;
use std::time::Duration;

use biglock::raft::ProcessCheck;
use biglock::{Message, NodeId, Outside, Stopped};

use super::scene::{Effect, Scene};
use crate::world::{Cluster, Failure, HEARTBEAT};

/// Something other than an API call that happens to the node under test.
pub(super) struct Event {
    pub(super) name: &'static str,
    pub(super) effect: Effect,
    pub(super) kind: Kind,
    cause: Cause,
}

#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// The node receives the next message whose type is the event's name, such as `PreVote`.
    Message,
    /// The transport's failure detector reports that the leader's process has exited.
    Report,
    /// The named node thread has work, and runs one iteration of its loop.
    Iteration(&'static str),
    /// The named node thread is idle. It sleeps until it gets work, and then runs one iteration.
    Sleep(&'static str),
    /// The model runs this function, for example to inject a fault. This is possible in any state.
    Act(fn(&Scene)),
}

/// The setup action that makes an event possible. For example, proposing a command leads to an
/// AppendEntries message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// No setup is needed. Either the event occurs by itself within one heartbeat interval, or it
    /// cannot occur in this starting state.
    State,
    Command,
    OwnRead,
    ReadOfPeer,
    Snapshot,
    Join,
    LeaderSuspected,
    TransferToNode,
    TransferToOther,
    /// The leader's messages to the node under test are dropped until that node's election timeout
    /// expires. `OtherMissesLeader` does the same to another voter.
    NodeMissesLeader,
    OtherMissesLeader,
}

const fn event(name: &'static str, kind: Kind, cause: Cause) -> Event {
    let effect = match cause {
        Cause::TransferToNode | Cause::TransferToOther => Effect::Leadership,
        Cause::Join | Cause::NodeMissesLeader | Cause::OtherMissesLeader => Effect::Members,
        _ => Effect::Nothing,
    };
    Event {
        name,
        effect,
        kind,
        cause,
    }
}

const fn message(name: &'static str, cause: Cause) -> Event {
    event(name, Kind::Message, cause)
}

const fn sleep(name: &'static str, thread: &'static str) -> Event {
    event(name, Kind::Sleep(thread), Cause::State)
}

const fn act(name: &'static str, effect: Effect, act: fn(&Scene)) -> Event {
    Event {
        effect,
        ..event(name, Kind::Act(act), Cause::State)
    }
}

pub(super) const EVENTS: &[Event] = &[
    message("PreVote", Cause::OtherMissesLeader),
    message("PreVoteReply", Cause::NodeMissesLeader),
    message("RequestVote", Cause::TransferToOther),
    message("VoteReply", Cause::TransferToNode),
    message("AppendEntries", Cause::Command),
    message("AppendReply", Cause::Command),
    message("InstallSnapshot", Cause::State),
    message("SnapshotReply", Cause::State),
    message("TimeoutNow", Cause::TransferToNode),
    message("ReadIndex", Cause::ReadOfPeer),
    message("ReadIndexReply", Cause::OwnRead),
    message("Introduction", Cause::Join),
    event("end of a process", Kind::Report, Cause::LeaderSuspected),
    event(
        "election iteration",
        Kind::Iteration("election"),
        Cause::TransferToNode,
    ),
    event("leader iteration", Kind::Iteration("leader"), Cause::State),
    event("disk iteration", Kind::Iteration("disk"), Cause::Command),
    event("apply iteration", Kind::Iteration("apply"), Cause::Command),
    event(
        "snapshot iteration",
        Kind::Iteration("snapshot"),
        Cause::Snapshot,
    ),
    event(
        "transfer iteration",
        Kind::Iteration("transfer"),
        Cause::State,
    ),
    sleep("idle election thread", "election"),
    sleep("idle leader thread", "leader"),
    sleep("idle disk thread", "disk"),
    sleep("idle apply thread", "apply"),
    sleep("idle snapshot thread", "snapshot"),
    sleep("idle transfer thread", "transfer"),
    act("heartbeat timer", Effect::Nothing, |scene| {
        tick(scene, HEARTBEAT);
    }),
    act("election timer", Effect::Fault, |scene| {
        tick(scene, scene.member.host.election_timeout());
    }),
    act("stop", Effect::Fault, |scene| {
        let outside = &mut Outside::claim("operator");
        scene.record().is_stopped = true;
        scene
            .member
            .node
            .internals()
            .stop(outside, Stopped::Shutdown);
    }),
    act("partition", Effect::Fault, |scene| {
        order(scene);
        scene.isolate(scene.member.id);
    }),
    act("failed write", Effect::Fault, |scene| {
        order(scene);
        scene.member.host.fail_after(0, Failure::Error);
    }),
    act("failed read", Effect::Fault, |scene| {
        order(scene);
        scene.member.host.fail_after(0, Failure::Read);
    }),
];

/// Advances only the clock of the node under test. The other nodes' clocks catch up when the
/// cluster next runs.
fn tick(scene: &Scene, by: Duration) {
    scene.record().has_timer = true;
    scene.member.tick(by);
}

/// Briefly takes the node's lock before a fault is injected. Loom reorders threads only at locks,
/// so this makes it try the fault between any two critical sections of the other operation.
fn order(scene: &Scene) {
    let (monitor, outside) = (
        scene.member.node.internals().monitor(),
        &mut Outside::caller(),
    );
    monitor.enter(outside, "begin a fault", |_| ());
}

/// An event that can happen now.
#[derive(Clone)]
pub(super) enum Ready {
    Message(Message),
    Report(ProcessCheck),
    Iteration(&'static str),
    Act(fn(&Scene)),
}

impl Ready {
    pub(super) fn happen(self, scene: &Arc<Scene>) {
        match self {
            Ready::Message(message) => scene.member.deliver(vec![message]),
            Ready::Report(check) => scene.member.report_end(check),
            Ready::Iteration(thread) => scene.member.run_once(thread),
            Ready::Act(act) => act(scene),
        }
    }
}

impl Event {
    /// The name of the thread on which the event runs.
    pub(super) fn thread(&self) -> &'static str {
        match self.kind {
            Kind::Message => "receiver",
            Kind::Report => "process checks",
            Kind::Iteration(thread) | Kind::Sleep(thread) => thread,
            Kind::Act(_) => "operator",
        }
    }

    /// Whether preparing this event drops messages.
    pub(super) fn needs_losses(&self) -> bool {
        matches!(
            self.cause,
            Cause::NodeMissesLeader | Cause::OtherMissesLeader
        )
    }

    /// Runs the cluster until the event is about to happen, and holds the event back for the race.
    /// Returns `None` if the event cannot occur from this state.
    pub(super) fn prepare(&self, cluster: &mut Cluster, scene: &Scene) -> Option<Ready> {
        let (member, id) = (&scene.member, scene.member.id);
        match self.kind {
            Kind::Message => {
                let find = |cluster: &Cluster| cluster.find_message(id, self.name);
                self.bring_about(cluster, id, &|cluster| find(cluster).is_some());
                Some(Ready::Message(cluster.take_message(find(cluster)?)))
            }
            Kind::Report => {
                self.bring_about(cluster, id, &|cluster| cluster.has_report(id));
                cluster.take_report(id).map(Ready::Report)
            }
            Kind::Iteration(thread) | Kind::Sleep(thread) if !member.is_reserved(thread) => {
                let needs_work = matches!(self.kind, Kind::Iteration(_));
                if needs_work {
                    self.bring_about(cluster, id, &|cluster| cluster.has_work(id, thread));
                }
                let is_ready = cluster.has_work(id, thread) == needs_work;
                is_ready.then(|| member.reserve(thread))?;
                Some(Ready::Iteration(thread))
            }
            Kind::Iteration(_) | Kind::Sleep(_) => None,
            Kind::Act(act) => Some(Ready::Act(act)),
        }
    }

    fn bring_about(&self, cluster: &mut Cluster, id: u64, done: &dyn Fn(&Cluster) -> bool) {
        if done(cluster) {
            return;
        }
        let link = self.cause.begin(cluster, id);
        let was_cut = link.map(|(from, to)| cluster.world.set_cut(from, to, true));
        cluster.refresh();
        let heartbeats = match self.cause {
            // Six heartbeat intervals cover the maximum election timeout, which is node 3's.
            _ if link.is_some() => 6,
            Cause::LeaderSuspected => 2,
            _ => 1,
        };
        for _ in 0..heartbeats {
            if cluster.work_until(done) {
                break;
            }
            cluster.tick(HEARTBEAT);
        }
        cluster.work_until(done);
        if let Some(((from, to), was_cut)) = link.zip(was_cut) {
            cluster.world.set_cut(from, to, was_cut);
        }
    }
}

impl Cause {
    /// Performs this setup action, where `id` is the node under test. If the action needs message
    /// loss, returns the link `(from, to)` that the caller must cut.
    fn begin(self, cluster: &mut Cluster, id: u64) -> Option<(u64, u64)> {
        if self == Cause::LeaderSuspected {
            let node = cluster.member(id).node.internals();
            node.check_leader(&mut Outside::claim("receiver"));
        }
        let leader = cluster.leader()?.clone();
        let voters = 1..=3.min(cluster.members.len() as u64);
        let other = voters
            .into_iter()
            .find(|voter| ![id, leader.id].contains(voter));
        let transfer = |to| {
            let outside = &mut Outside::claim("operator");
            drop(leader.node.internals().begin_transfer(outside, NodeId(to)));
        };
        match self {
            Cause::State => {}
            Cause::Command => drop(leader.node.propose("cause")),
            Cause::OwnRead => drop(cluster.member(id).node.read_barrier_async().started()),
            Cause::ReadOfPeer => drop(cluster.member(other?).node.read_barrier_async().started()),
            Cause::Snapshot => drop(cluster.member(id).node.snapshot_async().started()),
            Cause::Join if leader.id == id => cluster.join(id),
            Cause::Join | Cause::LeaderSuspected => {}
            Cause::TransferToNode => transfer(id),
            Cause::TransferToOther => transfer(other?),
            Cause::NodeMissesLeader => return (leader.id != id).then_some((leader.id, id)),
            Cause::OtherMissesLeader => return Some((leader.id, other?)),
        }
        None
    }
}
