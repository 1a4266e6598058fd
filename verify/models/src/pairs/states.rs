//! Lists the cluster states in which the generated models race two operations.

use std::sync::Arc;
use std::time::Duration;

use biglock::{NodeId, Outside, RoleKind, SessionRequest, Time};

use super::calls::Topic;
use super::scene::{EARLIER, Effect, Scene};
use crate::checker;
use crate::world::{Cluster, HEARTBEAT, World};

/// A starting state: the situation of the cluster before two operations race.
pub(super) struct State {
    /// The ID of the node under test, on which both operations run.
    pub(super) node: u64,
    /// Whether that node leads.
    pub(super) leads: bool,
    pub(super) effect: Effect,
    /// The optional groups of calls that the default run races against each other in this state.
    /// Calls without a topic are always included.
    pub(super) topics: &'static [Topic],
    base: Base,
    /// Takes the cluster from `base` to this state. Unlike `base`, it is not cached across
    /// executions.
    enter: fn(&mut Cluster, &Scene),
}

/// Describes an idle cluster that is led by node 1 and has one open session. The cluster is built
/// once, and each execution starts from a copy.
#[derive(Clone, Copy)]
struct Base {
    voters: u64,
    has_learner: bool,
    has_leases: bool,
    /// Whether to let one second pass, so that the periodic check for lost storage files is due.
    is_check_due: bool,
    /// Whether the node under test has an on-disk state machine.
    on_disk: bool,
    /// If set, node 3 lags, and must catch up from the leader's on-disk log or from its snapshot.
    missed: Option<Missed>,
}

impl Base {
    /// A unique key for this combination of fields, under which the built cluster is cached.
    fn number(self) -> u64 {
        let flags = [
            self.has_learner,
            self.has_leases,
            self.is_check_due,
            self.on_disk,
            self.missed.is_some(),
            self.missed == Some(Missed::Snapshot),
        ];
        (flags.into_iter()).fold(self.voters, |number, flag| 2 * number + u64::from(flag))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Missed {
    Log,
    Snapshot,
}

const THREE: Base = Base {
    voters: 3,
    has_learner: false,
    has_leases: false,
    is_check_due: false,
    on_disk: false,
    missed: None,
};

const WITH_LEARNER: Base = Base {
    has_learner: true,
    ..THREE
};

const ON_DISK: Base = Base {
    on_disk: true,
    ..THREE
};

/// Node 1 leads three voters and a learner. The learner's replies arrive before the voters'
/// replies.
pub(super) const LEADER: State = State {
    node: 1,
    leads: true,
    effect: Effect::Nothing,
    topics: &[Topic::Sessions, Topic::Variants],
    base: WITH_LEARNER,
    enter: |cluster, scene| cluster.nearest = Some(NodeId(scene.learner)),
};

/// Node 3 is a follower in a cluster of three voters.
pub(super) const FOLLOWER: State = State {
    node: 3,
    leads: false,
    effect: Effect::Nothing,
    topics: &[],
    base: THREE,
    enter: |_, _| (),
};

/// Node 1 leads three voters. There is no learner, so a call that promotes the learner is refused.
const PLAIN_LEADER: State = State {
    node: 1,
    leads: true,
    effect: Effect::Members,
    ..FOLLOWER
};

pub(super) const SOLE_VOTER: State = State {
    base: Base {
        voters: 1,
        ..WITH_LEARNER
    },
    ..PLAIN_LEADER
};

/// Node 2 has won an election, and has committed nothing in its term.
pub(super) const NEW_LEADER: State = State {
    node: 2,
    topics: &[],
    enter: |cluster, _| {
        hand_over(cluster, 2);
        let leads = |cluster: &Cluster| cluster.member(2).host.view().role == RoleKind::Leader;
        assert!(cluster.work_until(leads), "a transfer succeeds");
    },
    ..LEADER
};

/// The leader has added a learner, which has received nothing yet.
pub(super) const NEW_LEARNER: State = State {
    effect: Effect::Nothing,
    enter: |cluster, _| cluster.add_learner(),
    ..PLAIN_LEADER
};

pub(super) const LEASE: State = State {
    base: Base {
        has_leases: true,
        ..THREE
    },
    ..PLAIN_LEADER
};

/// A leader with a lease has begun a transfer to node 2, which lacks one entry.
pub(super) const TRANSFERRING: State = State {
    effect: Effect::Leadership,
    enter: |cluster, _| {
        drop(cluster.member(1).node.propose("before the transfer"));
        hand_over(cluster, 2);
    },
    ..LEASE
};

/// The leader has not noticed yet that node 3 is unreachable.
pub(super) const FOLLOWER_DOWN: State = State {
    effect: Effect::Members,
    topics: &[],
    enter: |_, scene| scene.isolate(3),
    ..LEADER
};

/// Node 1 has a lease and still believes that it leads, but node 2 has taken over and committed a
/// command.
pub(super) const DEPOSED: State = State {
    effect: Effect::Leadership,
    enter: |cluster, scene| {
        let set_cut = |is_cut| [2, 3].map(|from| scene.world.set_cut(from, 1, is_cut));
        set_cut(true);
        hand_over(cluster, 2);
        cluster.work_until(|_| false);
        drop(cluster.member(2).node.propose("elsewhere"));
        cluster.settle();
        set_cut(false);
    },
    ..LEASE
};

/// The leader has to send a snapshot to node 3.
pub(super) const SENDING: State = State {
    base: INSTALLING.base,
    ..PLAIN_LEADER
};

/// The leader has to read the entries for node 3 from its disk.
pub(super) const READING_LOG: State = State {
    base: LAGGING.base,
    ..PLAIN_LEADER
};

pub(super) const LAGGING: State = State {
    base: Base {
        missed: Some(Missed::Log),
        ..THREE
    },
    ..FOLLOWER
};

/// Node 3 needs a snapshot.
pub(super) const INSTALLING: State = State {
    base: Base {
        missed: Some(Missed::Snapshot),
        ..THREE
    },
    ..FOLLOWER
};

/// Node 3 has received a snapshot, but has not yet restored its on-disk state machine from it.
pub(super) const RESTORING: State = State {
    base: Base {
        on_disk: true,
        ..INSTALLING.base
    },
    enter: |cluster, _| {
        let commit = cluster.world.commit_index();
        cluster.tick(HEARTBEAT);
        let has_it = |cluster: &Cluster| cluster.member(3).host.view().commit == commit;
        assert!(cluster.work_until(has_it), "a follower gets the snapshot");
    },
    ..FOLLOWER
};

pub(super) const LEARNER: State = State {
    node: 4,
    base: WITH_LEARNER,
    ..FOLLOWER
};

/// The leader is unreachable, and node 2 has asked for pre-votes.
pub(super) const CANDIDATE: State = State {
    node: 2,
    effect: Effect::Leadership,
    enter: |cluster, scene| {
        time_out(cluster, scene);
        let asks = |cluster: &Cluster| cluster.member(2).host.view().role != RoleKind::Follower;
        assert!(cluster.work_until(asks), "a follower campaigns");
    },
    ..FOLLOWER
};

/// The leader is unreachable, and node 2 is due to ask for pre-votes.
pub(super) const TIMED_OUT: State = State {
    enter: time_out,
    ..CANDIDATE
};

/// The leader's process has exited, and its follower, node 2, has not noticed yet.
pub(super) const ORPHAN: State = State {
    enter: |cluster, _| cluster.member(1).node.shutdown().expect("it ran"),
    ..CANDIDATE
};

pub(super) const HUNG_WRITE: State = State {
    effect: Effect::Fault,
    enter: hang,
    ..PLAIN_LEADER
};

pub(super) const STATE_ON_DISK: State = State {
    topics: &[Topic::Sessions],
    base: ON_DISK,
    ..PLAIN_LEADER
};

pub(super) const HUNG_STATE_ON_DISK: State = State {
    base: ON_DISK,
    ..HUNG_WRITE
};

pub(super) const HUNG_FOLLOWER: State = State {
    node: 3,
    leads: false,
    ..HUNG_STATE_ON_DISK
};

/// A leader whose transfer thread is due to check that the storage still has its files.
pub(super) const CHECKING_LEADER: State = State {
    base: Base {
        is_check_due: true,
        ..THREE
    },
    ..PLAIN_LEADER
};

pub(super) const CHECKING_FOLLOWER: State = State {
    base: CHECKING_LEADER.base,
    ..FOLLOWER
};

/// Node 1 leads five voters. The state counts as faulty, so any call is allowed to fail.
pub(super) const LEADER_OF_FIVE: State = State {
    effect: Effect::Fault,
    base: Base { voters: 5, ..THREE },
    ..PLAIN_LEADER
};

fn time_out(cluster: &mut Cluster, scene: &Scene) {
    scene.isolate(1);
    cluster.tick(cluster.member(3).host.election_timeout());
}

fn hand_over(cluster: &mut Cluster, to: u64) {
    let leader = cluster.member(1).node.internals();
    let begun = leader.begin_transfer(&mut Outside::claim("operator"), NodeId(to));
    begun.expect("the target has caught up");
    cluster.refresh();
}

/// Makes the node's disk thread hang while it writes a command. The checks after the race unblock
/// it.
fn hang(cluster: &mut Cluster, scene: &Scene) {
    let member = scene.member.clone();
    drop(cluster.member(1).node.propose("hung"));
    cluster.refresh();
    cluster.work_until(|cluster| cluster.has_work(member.id, "disk"));
    member.reserve("disk");
    member.host.hang();
    checker::spawn("disk", move || member.run_once("disk"));
    checker::yield_now();
    assert!(scene.member.host.is_hung(), "the disk thread writes");
}

impl State {
    /// Whether the transfer thread's next iteration checks that the storage's files still exist.
    pub(super) fn is_check_due(&self) -> bool {
        self.base.is_check_due
    }

    /// Creates a cluster in this state.
    pub(super) fn set_up(&self, world: &World) -> (Cluster, Arc<Scene>) {
        self.set_up_after(world, |_| ())
    }

    /// Like `set_up`, but first runs `prelude` on the idle cluster that node 1 leads.
    pub(super) fn set_up_after(
        &self,
        world: &World,
        prelude: impl FnOnce(&mut Cluster),
    ) -> (Cluster, Arc<Scene>) {
        let mut cluster = self.base(world);
        prelude(&mut cluster);
        let scene = Scene::new(&cluster, self.node);
        (self.enter)(&mut cluster, &scene);
        cluster.refresh();
        (cluster, scene)
    }

    /// Whether the node under test is a follower that no longer hears from its leader.
    pub(super) fn has_lost_leader(&self) -> bool {
        !self.leads && self.effect == Effect::Leadership
    }

    /// Whether the node under test has an on-disk state machine.
    pub(super) fn is_on_disk(&self) -> bool {
        self.base.on_disk
    }

    /// Returns a copy of the base cluster, which is built on first use.
    fn base(&self, world: &World) -> Cluster {
        Cluster::prepared(world, ("pairs", self.base.number()), || {
            self.reach_base(world)
        })
    }

    fn reach_base(&self, world: &World) -> Cluster {
        let base = self.base;
        if base.on_disk {
            world.state_on_disk(self.node);
        }
        if base.has_leases {
            world.use_leases();
        }
        world.use_process_checks();
        let mut cluster = Cluster::elect(world, base.voters);
        if base.has_learner {
            cluster.join(1);
            cluster.pass(HEARTBEAT);
        }
        let patience = Duration::from_secs(3600);
        let mut call = |request| {
            let call = cluster.member(1).node.call(request).expect("it leads");
            cluster.settle();
            call.index()
        };
        let session = call(SessionRequest::Open { patience });
        call(SessionRequest::Call {
            session,
            sequence: 1,
            seen: 1,
            command: EARLIER.into(),
        });
        cluster.pass(HEARTBEAT);
        while base.is_check_due && cluster.member(1).now() < Time::from_millis(1000) {
            cluster.pass(HEARTBEAT);
        }
        if let Some(missed) = base.missed {
            cluster.leave_behind(missed == Missed::Snapshot);
        }
        cluster
    }
}
