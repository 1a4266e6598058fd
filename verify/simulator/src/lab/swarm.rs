//! Swarm tests: each seed picks random node settings and features, with small limits, and a random
//! subset of the faults. All choices are independent, and the simulator checks its general
//! properties after every step.
//!
//! After injecting faults, a run heals a majority of the nodes and leaves all other faults in
//! place. After a fixed wait, every call to that majority must succeed, and the term must not
//! change. Finally all faults end, and the cluster must recover and serve every kind of call.
//!
//! The choices include on-disk state machines, backups, hung, full and slow disks, hung snapshot
//! files and their periodic check, partial partitions, failure detector false positives, replaced
//! and foreign data directories, messages from another cluster, old messages that arrive after a
//! restart, minimal storage implementations, and queries that panic.
//!
//! Swarm tests also check these properties:
//! - Clones of the nodes receive mutated messages. No message that passes validation may stop a
//!   node.
//! - A full disk rejects large snapshots. The node keeps running, and snapshots resume once there
//!   is space.
//! - A run may destroy its cluster up to three times, and restore it from any of its backups. The
//!   clients keep running, and must never get the reply to a different command. A former member
//!   that returns with its old storage must not append to its old log.
//! - Backups, persisted applied indexes (`Bookmark`) and the registry of data directories match the
//!   result of replaying the committed entries.
//! - Clients' reports of an unresponsive leader, and failed operator commands, do not depose it.
//!
//! A query or failed command may still depose the leader in these cases:
//! - A promotion relies on the learner's last reply, which may be three election timeouts old.
//! - A leadership transfer is forced, or its target is slow or cannot reach the majority.
//! - The leader's own storage completes writes instantly, so it does not test the other nodes'
//!   disks before a command.
//! - The failure detector wrongly reports the leader as dead, and the leader's objection does not
//!   reach the candidate or carries no cluster identity.
//!
//! Two runs in three follow the rules for empty storages, and most of their disks keep marks. The
//! others run as nodes on a volatile storage do, so that they can reuse the IDs of removed members,
//! as logs of earlier releases did.
//!
//! In these tests, two snapshots of the same state differ in their bytes and their length.

mod disks;
mod divergence;
mod faults;
mod foreign;
mod growth;
mod lasting;
mod late_step_down;
mod load;
mod majority;
mod minority;
mod old_images;
mod operator;
mod pauses;
mod progress;
mod real_disks;
mod recovery;
mod restores;
mod reuse;
mod schedules;
mod setup;
mod survivor;
mod versions;
mod wrong_starts;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use biglock::raft::{Raft, StorageId};
use biglock::{Message, NodeId, Time};

use self::faults::Fault;
pub use self::late_step_down::a_faulty_leader_steps_down_late;
pub use self::schedules::{
    once_the_network_heals_a_leader_is_elected_and_stays, safety_holds_under_random_schedules,
};
use self::setup::Shared;
use super::failure::run_as;
use super::one_execution::with_locks;
use crate::goals::{self, Goals, Reached};
use crate::machine::Machine;
use crate::{Sim, between};

/// The number of seeds of most swarm tests in the [default sample](super::default_sample).
pub(super) const SEEDS: u64 = 70;

const HEARTBEAT: Duration = Duration::from_millis(20);

/// The upper bound on any node's maximum election timeout.
const TIMEOUT: Duration = Duration::from_millis(240);

/// The features and faults that a run is biased towards.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Focus {
    Nothing,
    Leases,
    Snapshots,
    Replacements,
    TwoClusters,
    StatesOnDisk,
    Disks,
    /// Uses its own set of faults in quick succession, and no leases; see [`schedules`].
    Schedules,
    /// Keeps adding and removing members, instead of running the usual phases; see [`mod@growth`].
    Growth,
    /// Runs the real storage: see [`mod@real_disks`].
    RealDisks,
    /// Makes logs diverge repeatedly, with few other faults; see [`divergence`].
    DivergedLogs,
    /// Starts nodes with a wrong list, an empty storage or an old copy; see [`mod@wrong_starts`].
    WrongStarts,
    /// Reverts data directories to earlier images; see [`mod@old_images`].
    OldImages,
}

impl Focus {
    /// The factor by which disk stalls, and the pauses between calls and faults, are shortened.
    fn speed(self) -> u32 {
        if self == Focus::Schedules { 16 } else { 1 }
    }
}

/// Random settings and faults, without any bias.
pub fn any_faults(seed: u64) {
    run(seed, Focus::Nothing);
}

/// Mixes nodes with and without leader leases. Election timeouts may differ between nodes, and may
/// change when a node restarts.
pub fn leases(seed: u64) {
    run(seed, Focus::Leases);
}

/// Frequent snapshots that take many chunks to send, with slow snapshot I/O.
pub fn snapshots(seed: u64) {
    run(seed, Focus::Snapshots);
}

/// Members leave, and return with empty directories, while others lag.
pub fn replacements(seed: u64) {
    run(seed, Focus::Replacements);
}

/// Most nodes have an on-disk state machine, and resume from it after a restart. A restart may lose
/// the batches that the state machine applied last.
pub fn states_on_disk(seed: u64) {
    run(seed, Focus::StatesOnDisk);
}

/// The nodes run the real storage, and can crash at any file operation. The test salvages copies of
/// their data directories, and may recover the cluster from such a copy or from a backup.
pub fn real_disks(seed: u64) {
    run(seed, Focus::RealDisks);
}

/// Deposed leaders return with long uncommitted logs, during slow writes and snapshots.
pub fn diverged_logs(seed: u64) {
    run(seed, Focus::DivergedLogs);
}

/// An operator starts nodes with differing member lists, empty storages, used IDs or old copies,
/// while the members that have the latest entries are down.
pub fn wrong_starts(seed: u64) {
    run(seed, Focus::WrongStarts);
}

/// Data directories are reverted to earlier images, which only the other nodes' marks reveal.
pub fn old_images(seed: u64) {
    run(seed, Focus::OldImages);
}

/// Two versions of a typed service mix, until the cluster changes to the later one.
pub fn service_versions(seed: u64) {
    versions::run(seed);
}

/// The nodes also receive a second cluster's messages, as if that cluster had misconfigured
/// addresses.
pub fn two_clusters(seed: u64) {
    run(seed, Focus::TwoClusters);
}

/// A small cluster grows and replaces its members. Faults interrupt the nodes that catch up.
pub fn growth(seed: u64) {
    run(seed, Focus::Growth);
}

/// Disks are corrupted, hang or lose their data directory, and machines are powered off. At first
/// these faults hit any number of nodes. Then they hit only a minority, and the other nodes must
/// serve requests before anything is repaired.
pub fn a_faulty_minority(seed: u64) {
    let mut swarm = Swarm::new(seed, Focus::Disks);
    swarm.add_clients();
    swarm.cause_faults(8);
    swarm.endure_faults();
    swarm.endure_faults();
    swarm.recover();
    swarm.serve_with_faulty_minority();
    swarm.finish();
}

/// Checks that the swarm tests satisfy every reachability assertion (*goal*), by running them with
/// `seed`, `seed - 1` and so on. A failure in one of these runs is reported under that run's test
/// name and seed.
pub fn goals_are_reached(seed: u64) {
    use Focus::*;
    let general = [
        ("swarm::snapshots", Snapshots),
        ("swarm::replacements", Replacements),
        ("swarm::leases", Leases),
        ("swarm::states_on_disk", StatesOnDisk),
        ("swarm::two_clusters", TwoClusters),
        ("swarm::safety_holds_under_random_schedules", Schedules),
    ];
    reach(goals::GENERAL, &general, seed, SEEDS);
    for (group, test) in [
        (goals::PAUSES, ("swarm::leases", Leases)),
        (goals::GROWTH, ("swarm::growth", Growth)),
        (goals::REAL_DISKS, ("swarm::real_disks", RealDisks)),
        (goals::DIVERGED_LOGS, ("swarm::diverged_logs", DivergedLogs)),
        (goals::WRONG_STARTS, ("swarm::wrong_starts", WrongStarts)),
        (goals::OLD_IMAGES, ("swarm::old_images", OldImages)),
    ] {
        // Allow three times as many seeds, because some of these goals are reached by only one run
        // in twelve.
        reach(group, &[test], seed, 3 * SEEDS);
    }
}

/// Runs `tests` with up to `many` seeds, from `last` downwards, until every reachability goal in
/// `group` has been reached. Panics if a goal is still missing.
fn reach(group: &[Reached], tests: &[(&'static str, Focus)], last: u64, many: u64) {
    let mut reached = Goals::default();
    for seed in (0..many).map(|less| last.wrapping_sub(less)) {
        for &(name, focus) in tests {
            let known = recent_goals().get(&(seed, focus)).copied();
            reached.add(known.unwrap_or_else(|| run_as(name, seed, |seed| run(seed, focus))));
            if reached.missing(group).is_empty() {
                return;
            }
        }
    }
    panic!("no run reaches the goals {:?}", reached.missing(group));
}

/// A cache of the goals that recent runs reached, limited to seeds near the latest one. Runs are
/// deterministic, so [`goals_are_reached`] can use these results instead of repeating the runs.
fn recent_goals() -> MutexGuard<'static, BTreeMap<(u64, Focus), Goals>> {
    static GOALS: Mutex<BTreeMap<(u64, Focus), Goals>> = Mutex::new(BTreeMap::new());
    GOALS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A follower restarts from an outdated copy of its data directory. The leader must notice, and
/// mark that directory as lost in the registry.
pub fn an_old_copy_is_expelled(seed: u64) {
    let mut swarm = Swarm::new(seed, Focus::TwoClusters);
    let leader = swarm.recover();
    let id = NodeId(leader.0 % 3 + 1);
    let copy = swarm.sim.disk(id).backup();
    swarm.commit_everywhere(leader);
    // Let the follower's ack reach the leader. Only then can the leader notice that the old copy
    // lacks an acknowledged entry.
    swarm.sim.run_for(HEARTBEAT);
    swarm.sim.crash(id);
    swarm.replace_disk(id, copy);
    swarm.sim.context.checks.has_old_images = true;
    swarm.sim.start(id);
    swarm.expect(
        TIMEOUT * 4,
        "an old copy of a directory is not expelled",
        |sim| {
            let registry = sim.raft(leader).and_then(Raft::registry);
            registry.is_some_and(|registry| registry.folders[&id] == Some(StorageId::LOST))
        },
    );
}

fn run(seed: u64, focus: Focus) -> Goals {
    let reached = match focus {
        Focus::RealDisks => with_locks(real_disks::run, seed),
        Focus::DivergedLogs => divergence::run(seed),
        Focus::WrongStarts => wrong_starts::run(seed),
        Focus::OldImages => old_images::run(seed),
        _ => run_all_phases(seed, focus),
    };
    let mut recent = recent_goals();
    recent.retain(|(other, _), _| other.wrapping_sub(seed).wrapping_add(SEEDS) <= 2 * SEEDS);
    recent.insert((seed, focus), reached);
    reached
}

fn run_all_phases(seed: u64, focus: Focus) -> Goals {
    let mut swarm = Swarm::new(seed, focus);
    if focus == Focus::Growth {
        swarm.grow();
        return swarm.finish();
    }
    if focus == Focus::TwoClusters || swarm.one_in(2) {
        swarm.sim.run_for(TIMEOUT * 2);
    }
    if focus == Focus::TwoClusters {
        swarm.misdirect(usize::MAX);
    }
    swarm.add_clients();
    swarm.cause_faults(match focus {
        Focus::Schedules => schedules::LENGTH,
        _ => 15,
    });
    if swarm.shared.restores {
        swarm.restore_backups();
    }
    swarm.endure_faults();
    swarm.cause_faults(10);
    swarm.finish()
}

/// A cluster under test.
struct Swarm {
    sim: Sim,
    focus: Focus,
    shared: Shared,
    /// The kinds of faults enabled in this run. A kind is listed several times to make it more
    /// likely.
    kinds: Vec<Fault>,
    /// True during `endure_faults`, when only persistent faults are allowed. Nodes that start in
    /// this phase get no random thread preemption.
    faults_last: bool,
    /// The expected ID of the last session that the test's own calls tried to open. The request may
    /// not have been committed.
    session: u64,
    /// The nodes that may legitimately report a slow or hung disk, because of a fault since their
    /// last start.
    slowed: BTreeSet<NodeId>,
    /// The messages of another cluster, each with the time at which it was sent.
    foreign: Vec<(Time, Message)>,
    fleet: growth::Fleet,
}

impl Swarm {
    /// Ends the faults, and checks the recovered cluster. Returns the goals that the run reached.
    fn finish(mut self) -> Goals {
        let leader = self.recover();
        let has_expired = self.sim.sessions_expired() > 0;
        self.sim
            .context
            .reaches(Reached::SessionExpired, has_expired);
        self.check_service(leader);
        self.sim.context.reached
    }

    fn one_in(&mut self, many: u32) -> bool {
        self.sim.random().u32(..many) == 0
    }

    fn choose<T: Clone>(&mut self, of: &[T]) -> T {
        of[self.sim.random().usize(..of.len())].clone()
    }

    /// Returns a range from zero to a bound picked at random from `millis`.
    fn up_to(&mut self, millis: &[u64]) -> Range<Duration> {
        Duration::ZERO..Duration::from_millis(self.choose(millis))
    }

    /// Returns a random delay before the next call or fault. Its upper bound is picked from
    /// `millis`.
    fn pause(&mut self, millis: &[u64]) -> Duration {
        let times = self.up_to(millis);
        between(self.sim.random(), &times) / self.focus.speed()
    }

    fn ids(&self) -> Vec<NodeId> {
        self.sim.ids().collect()
    }

    fn any_node(&mut self) -> NodeId {
        let mut ids = self.ids();
        ids.retain(|id| !self.fleet.offline.contains(id));
        self.choose(&ids)
    }

    /// Picks a random node that considers itself leader, or any node if there is no leader.
    fn any_leader(&mut self) -> NodeId {
        let leaders: Vec<NodeId> = self.sim.ids().filter(|&id| self.sim.leads(id)).collect();
        if leaders.is_empty() {
            self.any_node()
        } else {
            self.choose(&leaders)
        }
    }

    fn machine(&mut self, id: NodeId) -> &mut Machine {
        self.sim
            .machines
            .get_mut(&id)
            .expect("a machine of this name")
    }

    fn expect(&mut self, limit: Duration, otherwise: &str, done: impl FnMut(&Sim) -> bool) {
        assert!(
            self.sim.run_until(limit, done),
            "without faults, {otherwise} within {limit:?}"
        );
    }
}
