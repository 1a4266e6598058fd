//! Tests elections after a voter has missed membership changes. Only two voters are left: the
//! *lagging* one, and a *newcomer* that it may not know. Only the newcomer can win, and it needs
//! the lagging voter's vote.
//!
//! The two nodes have independent settings, as they can during a rolling restart.

use std::time::Duration;

use biglock::NodeId;
use biglock::raft::{Body, Change, Members, Raft, StorageId};

use crate::{Disk, DiskFaults, Sim, lab_settings};

const MILLI: Duration = Duration::from_millis(1);

const FIRST_LEADER: NodeId = NodeId(1);
const LAGGING: NodeId = NodeId(2);
const THIRD: NodeId = NodeId(3);
const FOURTH: NodeId = NodeId(4);

/// The newcomer's minimum election timeout. Each node's maximum is twice its minimum.
const TIMEOUT: Duration = Duration::from_millis(240);

/// The time allowed for an election: twelve of the newcomer's maximum timeouts, which backoff
/// lengthens eightfold. Up to one campaign in six fails because it overlaps with one of the lagging
/// voter's.
const LIMIT: Duration = TIMEOUT.saturating_mul(2 * 8 * 12);

/// What the lagging voter takes the newcomer for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum View {
    /// A voter, which is correct. The lagging voter has missed only commands and a removal.
    Voter,
    Learner,
    NoMember,
    /// A removed voter that had the same node ID, but another data directory.
    Predecessor,
}

/// The newcomer must be elected and commit an entry in every case. A lagging voter that knows the
/// newcomer must not start a pre-vote unless it is configured to.
pub fn a_voter_that_missed_a_change_does_not_block_elections(seed: u64) {
    use View::*;
    let mut random = fastrand::Rng::with_seed(seed);
    for view in [Voter, Learner, NoMember, Predecessor] {
        for timeout in [TIMEOUT / 3, TIMEOUT, TIMEOUT * 2] {
            let mut sim = start_cluster(random.u64(..));
            let newcomer = change_members(&mut sim, view);
            for id in [FIRST_LEADER, THIRD, FOURTH] {
                sim.crash(id);
            }
            let check_quorum = random.bool();
            for (id, timeout) in [(LAGGING, timeout), (newcomer, TIMEOUT)] {
                let machine = sim.machines.get_mut(&id).expect("it exists");
                machine.features.ordered_succession = random.bool();
                let settings = &mut machine.settings;
                (settings.pre_vote, settings.check_quorum) = (random.u8(..3) == 0, check_quorum);
                (settings.election_timeout_min, settings.heartbeat) = (timeout, timeout / 5);
                settings.election_timeout_max = timeout * 2;
                sim.start(id);
            }
            // Let both nodes campaign in vain, so that they have backed off when they meet.
            sim.partition(&[]);
            sim.run_for(TIMEOUT * 16);
            sim.heal();
            let delay = if random.bool() { MILLI / 2 } else { 10 * MILLI };
            sim.network().weather.delay = delay..delay;
            sim.context.sent = Some(Vec::new());
            let committed = sim.last_committed();
            assert!(
                sim.run_until(LIMIT, |sim| sim.last_committed() > committed),
                "the two voters elect no leader: {view:?}, {timeout:?}"
            );
            let mut sent = sim.context.sent.iter().flatten().map(|(_, it)| it);
            let pre_votes = sent
                .any(|it| it.from == LAGGING && matches!(it.body.inner(), Body::PreVote { .. }));
            assert!(
                !pre_votes || view != Voter || sim.machines[&LAGGING].settings.pre_vote,
                "a pre-vote is neither configured nor needed"
            );
        }
    }
}

/// Starts three voters, and a fourth node that waits to be added. Returns once the first node
/// leads, and the lagging voter has the registry of data directories.
fn start_cluster(seed: u64) -> Sim {
    let mut sim = Sim::of_machines(seed, 3, DiskFaults::default(), |_| {});
    let joiner = lab_settings(FOURTH, Members::default());
    sim.add_machine(joiner, DiskFaults::default());
    for (id, machine) in &mut sim.machines {
        machine.disk = new_disk(StorageId(id.0));
    }
    sim.start(FIRST_LEADER);
    sim.run_for(TIMEOUT * 2);
    sim.start_all();
    let is_registered = |sim: &Sim| sim.raft(LAGGING).and_then(Raft::settled_registry).is_some();
    assert!(sim.run_until(LIMIT, is_registered) && sim.leads(FIRST_LEADER));
    sim
}

/// Makes the first leader, the lagging voter and the newcomer the only members. The lagging
/// voter crashes along the way. Returns the newcomer's ID.
fn change_members(sim: &mut Sim, view: View) -> NodeId {
    let crash_if = |sim: &mut Sim, views: &[View]| {
        if views.contains(&view) {
            sim.crash(LAGGING);
        }
    };
    crash_if(sim, &[View::NoMember, View::Predecessor]);
    add_learner(sim, FOURTH);
    crash_if(sim, &[View::Learner]);
    commit(sim, Change::Promote(FOURTH));
    crash_if(sim, &[View::Voter]);
    commit(sim, Change::Remove(THIRD));
    if view != View::Predecessor {
        return FOURTH;
    }
    sim.crash(THIRD);
    sim.context.checks.invariants.cluster.replace_dir(THIRD);
    let machine = sim.machines.get_mut(&THIRD).expect("it exists");
    (machine.disk, machine.settings.members) = (new_disk(StorageId(33)), Members::default());
    sim.start(THIRD);
    add_learner(sim, THIRD);
    commit(sim, Change::Promote(THIRD));
    commit(sim, Change::Remove(FOURTH));
    THIRD
}

fn new_disk(identity: StorageId) -> Disk {
    Disk::new(DiskFaults::default()).with_identity(identity)
}

fn add_learner(sim: &mut Sim, id: NodeId) {
    let address = String::new();
    commit(sim, Change::AddLearner { id, address });
}

/// Makes a membership change, and lets it reach all running nodes.
fn commit(sim: &mut Sim, change: Change) {
    let committed = sim.last_committed();
    let begun = sim.change_members(FIRST_LEADER, &change);
    begun.expect("the leader accepts the change");
    sim.run_for(TIMEOUT);
    assert!(sim.last_committed() > committed, "{change:?} commits");
}
