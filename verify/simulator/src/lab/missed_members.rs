//! Tests elections after a voter has missed membership changes. Only two voters are left: the
//! *lagging* one, and a *newcomer* that it may not know. Only the newcomer can win, and it needs
//! the lagging voter's vote.
//!
//! The two nodes have independent settings, as they can during a rolling restart.

use std::time::Duration;

use biglock::NodeId;
use biglock::raft::{Body, Change, Members, Raft, StorageId};
use biglock_doubles::sweep;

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

#[derive(Clone, Copy, Debug)]
struct Elections {
    pre_vote: bool,
    ordered_succession: bool,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    view: View,
    lagging: Elections,
    newcomer: Elections,
    /// The lagging voter's minimum election timeout.
    timeout: Duration,
    check_quorum: bool,
    round_trip: Duration,
    seed: u64,
}

/// The newcomer must be elected and commit an entry in every case. A lagging voter that knows the
/// newcomer must not start a pre-vote unless it is configured to.
pub fn a_voter_that_missed_a_change_does_not_block_elections(seed: u64) {
    check(&cells(seed));
}

/// Runs a sample of the test matrix. Each case gets the same seed as in a full run.
pub(super) fn check_sample(seed: u64) {
    check(&sweep::sample(cells(seed), 24, |it| {
        [
            &it.view,
            &it.lagging,
            &it.newcomer,
            &it.timeout,
            &it.check_quorum,
            &it.round_trip,
        ]
    }));
}

fn cells(seed: u64) -> Vec<Cell> {
    let flags = [(true, true), (true, false), (false, true), (false, false)];
    let elections = flags.map(|(pre_vote, ordered_succession)| Elections {
        pre_vote,
        ordered_succession,
    });
    let (mut cells, mut random) = (Vec::new(), fastrand::Rng::with_seed(seed));
    for view in [
        View::Voter,
        View::Learner,
        View::NoMember,
        View::Predecessor,
    ] {
        for (lagging, newcomer) in elections
            .iter()
            .flat_map(|&it| elections.map(|to| (it, to)))
        {
            for timeout in [TIMEOUT / 3, TIMEOUT, TIMEOUT * 2] {
                for check_quorum in [true, false] {
                    cells.extend([MILLI, 20 * MILLI].map(|round_trip| Cell {
                        view,
                        lagging,
                        newcomer,
                        timeout,
                        check_quorum,
                        round_trip,
                        seed: random.u64(..),
                    }));
                }
            }
        }
    }
    cells
}

fn check(cells: &[Cell]) {
    let judge = |cell: &Cell| cell.run().err().map(|why| format!("{why}: {cell:?}"));
    let wrong: Vec<String> = cells.iter().filter_map(judge).collect();
    let (count, all, list) = (wrong.len(), cells.len(), wrong.join("\n"));
    assert!(count == 0, "{count} of {all} cells are wrong:\n{list}");
}

impl Cell {
    fn run(&self) -> Result<(), &'static str> {
        let mut sim = self.start_cluster();
        let newcomer = self.change_members(&mut sim);
        for id in [FIRST_LEADER, THIRD, FOURTH] {
            sim.crash(id);
        }
        self.restart(&mut sim, LAGGING, self.lagging, self.timeout);
        self.restart(&mut sim, newcomer, self.newcomer, TIMEOUT);
        // Let both nodes campaign in vain for a while, so that they have backed off when they meet.
        sim.partition(&[]);
        sim.run_for(TIMEOUT * 16);
        sim.heal();
        sim.network().weather.delay = self.round_trip / 2..self.round_trip / 2;
        sim.context.sent = Some(Vec::new());
        let committed = sim.last_committed();
        if !sim.run_until(LIMIT, |sim| sim.last_committed() > committed) {
            return Err("the two voters elect no leader");
        }
        let mut sent = sim.context.sent.iter().flatten();
        let pre_votes = sent
            .any(|(_, it)| it.from == LAGGING && matches!(it.body.inner(), Body::PreVote { .. }));
        if pre_votes && self.view == View::Voter && !self.lagging.pre_vote {
            return Err("a pre-vote is neither configured nor needed");
        }
        Ok(())
    }

    /// Starts three voters, and a fourth node that waits to be added. Returns once the first node
    /// leads, and the lagging voter has the registry of data directories.
    fn start_cluster(&self) -> Sim {
        let mut sim = Sim::of_machines(self.seed, 3, DiskFaults::default(), |_| {});
        let joiner = lab_settings(FOURTH, Members::default());
        sim.add_machine(joiner, DiskFaults::default());
        for (id, machine) in &mut sim.machines {
            machine.disk = new_disk(StorageId(id.0));
        }
        sim.start(FIRST_LEADER);
        sim.run_for(TIMEOUT * 2);
        sim.start_all();
        let is_registered =
            |sim: &Sim| sim.raft(LAGGING).and_then(Raft::settled_registry).is_some();
        assert!(sim.run_until(LIMIT, is_registered) && sim.leads(FIRST_LEADER));
        sim
    }

    /// Makes the first leader, the lagging voter and the newcomer the only members. The lagging
    /// voter crashes along the way. Returns the newcomer's ID.
    fn change_members(&self, sim: &mut Sim) -> NodeId {
        let crash_if = |sim: &mut Sim, views: &[View]| {
            if views.contains(&self.view) {
                sim.crash(LAGGING);
            }
        };
        crash_if(sim, &[View::NoMember, View::Predecessor]);
        add_learner(sim, FOURTH);
        crash_if(sim, &[View::Learner]);
        commit(sim, Change::Promote(FOURTH));
        crash_if(sim, &[View::Voter]);
        commit(sim, Change::Remove(THIRD));
        if self.view != View::Predecessor {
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

    fn restart(&self, sim: &mut Sim, id: NodeId, elections: Elections, timeout: Duration) {
        let machine = sim.machines.get_mut(&id).expect("it exists");
        machine.features.ordered_succession = elections.ordered_succession;
        let settings = &mut machine.settings;
        (settings.pre_vote, settings.check_quorum) = (elections.pre_vote, self.check_quorum);
        (settings.election_timeout_min, settings.election_timeout_max) = (timeout, timeout * 2);
        settings.heartbeat = timeout / 5;
        sim.start(id);
    }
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
