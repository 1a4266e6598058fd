//! Tests when a leader steps down, for every combination of a hung log, slow or hung snapshot
//! files, and a slow or hung state machine. It checks only behaviour that a user can observe:
//!
//! - If one node's log or files hang, the cluster still answers writes.
//! - A fault on all nodes does not cause constant elections. A leader whose files and state machine
//!   hang steps down in case another node is healthier, but backs off if that does not help.
//! - A leader does not step down just for a hung state machine, or for hung files that are not
//!   needed.
//! - Writes are answered once the other nodes recover, even if the leader still has the fault.

mod cells;

use std::collections::BTreeSet;
use std::time::Duration;

use biglock::raft::{GaveUp, Raft, Role};
use biglock::{NodeId, Time};
use biglock_doubles::sweep;

use self::cells::{Cell, Load, Part, Place, Return};
use super::cluster::Cluster;
use super::load::lead;
use crate::{Disk, DiskFaults, NodeEvent, Outcome, Sim, Ticket, lab_settings};

/// The maximum election timeout.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The duration of a slow file access or state machine operation. It is long enough that a leader
/// considers the operation hung.
const SLOW: Duration = TIMEOUT.saturating_mul(7);

/// Longer than any test case runs.
const FOR_EVER: Duration = Duration::from_secs(3600);

/// The deadline for answering a write, in election timeouts. It allows ten for a hung disk write to
/// time out, plus time for slow operations and an election.
const SOON: u32 = 30;

/// How long a fault that affects all nodes lasts, in election timeouts.
const LONG: u32 = 100;

/// The node that leads at first.
const FIRST: NodeId = NodeId(1);

/// Runs every case in the test matrix, and reports all that fail.
pub fn every_combination_of_hung_parts(seed: u64) {
    check(seed, &Vec::from_iter((0..).zip(Cell::all())));
}

/// Runs a sample of the test matrix. Each case gets the same seed as in a full run.
pub(super) fn check_sample(seed: u64) {
    let cells = sweep::sample((0..).zip(Cell::all()), 30, |(_, it)| {
        [
            &it.log,
            &it.files,
            &it.state,
            &it.place,
            &it.load,
            &it.lagging,
            &it.returns,
        ]
    });
    check(seed, &cells);
}

fn check(seed: u64, cells: &[(u64, Cell)]) {
    let judge = |&(number, cell): &(u64, Cell)| {
        let why = Run::new(seed << 16 | number, cell).judge().err()?;
        Some(format!("{why}: {cell:?}"))
    };
    let wrong: Vec<String> = cells.iter().filter_map(judge).collect();
    let (count, all, list) = (wrong.len(), cells.len(), wrong.join("\n"));
    assert!(count == 0, "{count} of {all} cells are wrong:\n{list}");
}

/// A faulty leader that keeps being re-elected waits longer before each step-down. It must cut this
/// backoff short when a voter that could replace it comes back.
///
/// The snapshot files of all five voters hang. Two voters need a snapshot and two are down, so the
/// leader cannot commit, and no other node can win an election. Then the other nodes' files
/// recover, and a voter with a complete log returns.
pub fn a_voter_that_returns_ends_the_patience(seed: u64) {
    voters_return(seed, Part::Works, 1);
    // If both crashed voters return, the leader can commit again, but its hung state machine still
    // keeps it from answering.
    voters_return(seed, Part::Hangs, 2);
}

fn voters_return(seed: u64, state: Part, returning: usize) {
    let (lagging, down) = ([NodeId(2), NodeId(3)], [NodeId(4), NodeId(5)]);
    let cell = Cell {
        state,
        ..Cell::HUNG_FILES_EVERYWHERE
    };
    let mut run = Run::of(seed, 5, cell, &lagging);
    run.begin_fault(&lagging);
    // Commit one more entry while there is still a quorum, so that the state machines have work.
    run.pass(1);
    down.iter().for_each(|&id| run.sim.crash(id));
    run.pass(LONG / 2);
    let terms = run.new_terms_within(LONG / 2);
    assert!(terms <= 2, "the step-downs do not become rarer: {terms}");
    // Wait until the leader steps down and is re-elected. Its backoff before the next step-down is
    // now the longest so far.
    for leads in [false, true] {
        assert!((run.sim).run_until(TIMEOUT * 2 * LONG, |sim| sim.leads(FIRST) == leads));
    }
    run.pass(3);
    run.repair(|id| id != FIRST);
    down[..returning].iter().for_each(|&id| run.sim.start(id));
    assert_eq!(run.expect_answers(SOON, "after the return"), Ok(()));
}

/// The simulated cluster for one test case.
struct Run {
    sim: Sim,
    cell: Cell,
    /// The leaders that have stepped down because of a hung disk, in order.
    step_downs: Vec<NodeId>,
}

type Verdict = Result<(), String>;

fn demand(holds: bool, otherwise: impl Into<String>) -> Verdict {
    holds.then_some(()).ok_or_else(|| otherwise.into())
}

impl Run {
    fn new(seed: u64, cell: Cell) -> Run {
        let mut run = Run::of(seed, 3, cell, cell.lagging.as_slice());
        run.begin_fault(cell.lagging.as_slice());
        run
    }

    /// Creates a cluster without disk faults, in which the `lagging` nodes are down and need a
    /// snapshot to catch up.
    fn of(seed: u64, nodes: u64, cell: Cell, lagging: &[NodeId]) -> Run {
        let mut sim = Sim::of_machines(seed, 0, DiskFaults::default(), |_| {});
        let ids = (1..=nodes).map(NodeId);
        let is_ordered = sim.random().bool();
        for id in ids.clone() {
            let mut settings = lab_settings(id, biglock::raft::Members::voting(ids.clone()));
            (settings.heartbeat, settings.keep_entries) = (TIMEOUT / 3, 0);
            (settings.max_unapplied, settings.snapshot_every) = (4000, 20_000);
            if cell.returns == Return::ByItsTimeouts && id != cell.place.node() {
                settings.election_timeout_min *= 10;
                settings.election_timeout_max *= 10;
            }
            sim.add_machine(settings, DiskFaults::default());
            let machine = sim.machines.get_mut(&id).expect("it was added");
            machine.disk = Disk::default().with_files();
            (machine.features.checks_files, machine.features.log_memory) = (true, None);
            machine.features.ordered_succession = is_ordered;
        }
        let mut run = Run {
            sim,
            cell,
            step_downs: Vec::new(),
        };
        run.repair(|_| true);
        run.sim.start_all();
        let mut cluster = Cluster::of(run.sim);
        lead(&mut cluster, FIRST);
        cluster.agree(nodes as usize, true);
        if !lagging.is_empty() {
            lagging.iter().for_each(|&id| cluster.sim.crash(id));
            cluster.agree(nodes as usize - lagging.len(), true);
            // Wait first, because the leader retains entries for followers that have replied
            // recently.
            cluster.sleep(cluster.sim.machines[&FIRST].settings.write_timeout() + TIMEOUT);
            cluster.sim.snapshot(FIRST).expect("it runs");
            cluster.sleep(TIMEOUT);
            let first = cluster.sim.raft(FIRST).expect("it runs").log().before();
            let end = |&id: &NodeId| cluster.sim.disk(id).inspect(|stored| stored.log.last());
            assert!(lagging.iter().all(|id| end(id) < first), "the log suffices");
        }
        let sim = cluster.sim;
        Run { sim, ..run }
    }

    /// Injects this case's log, file and state machine faults, and restarts the `lagging` nodes.
    fn begin_fault(&mut self, lagging: &[NodeId]) {
        let cell = self.cell;
        for id in Vec::from_iter(self.sim.ids().filter(|&id| cell.place.contains(id))) {
            self.set_parts(id, [cell.log, cell.files, cell.state]);
        }
        lagging.iter().for_each(|&id| self.sim.start(id));
    }

    fn set_parts(&mut self, id: NodeId, parts: [Part; 3]) {
        let [log, files, state] = parts.map(|part| match part {
            Part::Works => Duration::from_micros(100)..Duration::from_millis(2),
            Part::IsSlow => SLOW..SLOW,
            Part::Hangs => FOR_EVER..FOR_EVER,
        });
        let machine = self.sim.machines.get_mut(&id).expect("a machine");
        machine.disk.change(|disk| disk.latency = log);
        (machine.features.file_time, machine.apply_time) = (Some(files), Some(state));
    }

    fn repair(&mut self, is_chosen: impl Fn(NodeId) -> bool) {
        use NodeEvent::{Applied, Saved, Transferred, Written};
        for id in Vec::from_iter(self.sim.ids().filter(|&id| is_chosen(id))) {
            self.set_parts(id, [Part::Works; 3]);
            let is_work =
                |event: &NodeEvent| matches!(event, Written | Saved | Transferred | Applied);
            self.sim.hasten(id, is_work);
        }
    }

    fn judge(&mut self) -> Verdict {
        let (cell, term) = (self.cell, self.term());
        if cell.load == Load::IdleAtFirst {
            self.run_for(TIMEOUT * 15);
        }
        if cell.must_answer() {
            self.expect_answers(cell.patience(), "during the fault")?;
        } else {
            self.pass(SOON);
        }
        let stays = self.term() == term && self.sim.leads(FIRST);
        demand(stays || !cell.must_keep_leader(), "the leader is deposed")?;
        match cell.returns {
            Return::Never | Return::ByItsTimeouts => {}
            Return::ByTransfers => (1..=2).try_for_each(|times| self.elect_again(times))?,
        }
        if cell.place == Place::All {
            self.judge_lasting_fault()?;
        }
        self.repair(|_| true);
        self.expect_answers(cell.patience(), "after the fault")
    }

    /// An operator transfers the leadership to the node with the fault.
    fn elect_again(&mut self, times: u32) -> Verdict {
        let (cell, to) = (self.cell, self.cell.place.node());
        if let Some(leader) = self.sim.leader().filter(|&leader| leader != to) {
            self.sim.force_transfer(leader, to).expect("it is a voter");
            self.run_for(TIMEOUT);
        }
        if cell.must_answer_under_any_leader() {
            return self.expect_answers(SOON * times, "after a transfer");
        }
        let term = self.term();
        self.pass(SOON);
        let stays = self.term() == term || !cell.has_sound_disks();
        demand(stays, "a state machine deposes the leader")
    }

    fn judge_lasting_fault(&mut self) -> Verdict {
        let cell = self.cell;
        let terms = self.new_terms_late_in_the_fault()?;
        // Step-downs back off exponentially. So in the second half of the fault, each of the three
        // nodes may step down once more, and split votes may use up further terms.
        let limit = if cell.looks_like_one_hung_volume() {
            5
        } else {
            0
        };
        demand(terms <= limit, format!("the term still rises, by {terms}"))?;
        if cell.must_answer() {
            self.expect_answers(cell.patience(), "late in the fault")?;
        }
        if cell.log == Part::Hangs || cell.files == Part::Hangs {
            let leader = self.sim.leader().unwrap_or(FIRST);
            self.repair(|id| id != leader);
            self.expect_answers(2 * LONG, "when only the leader still has the fault")?;
        }
        Ok(())
    }

    /// Lets the fault last for `LONG`, and returns the number of new terms in the second half.
    ///
    /// If the case allows each node one step-down at any time, and such a step-down may have caused
    /// those terms, extends the fault and counts again.
    fn new_terms_late_in_the_fault(&mut self) -> Result<u64, String> {
        loop {
            let earlier = self.step_downs.len();
            self.pass(LONG / 2);
            let terms = self.new_terms_within(LONG / 2);
            if !self.cell.allows_one_step_down_per_node() {
                return Ok(terms);
            }
            let nodes = &self.step_downs;
            let are_distinct = BTreeSet::from_iter(nodes).len() == nodes.len();
            demand(are_distinct, format!("a node steps down twice: {nodes:?}"))?;
            if terms == 0 || nodes.len() == earlier {
                return Ok(terms);
            }
        }
    }

    /// Runs the simulation, and records each leader that steps down because of a hung disk.
    fn run_for(&mut self, time: Duration) {
        let mut leader = None;
        self.sim.run_until(time, |sim| {
            let role = leader.and_then(|id| sim.raft(id)).map(Raft::role);
            if matches!(role, Some(Role::Follower(it)) if it.gave_up == Some(GaveUp::StuckDisk)) {
                self.step_downs.extend(leader);
            }
            leader = sim.leader();
            false
        });
    }

    /// The highest term that a user can see.
    fn term(&self) -> u64 {
        let terms = self.sim.ids().map(|id| self.sim.term(id).0);
        terms.max().expect("there are nodes")
    }

    fn new_terms_within(&mut self, timeouts: u32) -> u64 {
        let term = self.term();
        self.pass(timeouts);
        self.term() - term
    }

    /// Runs the write load for `timeouts` election timeouts.
    fn pass(&mut self, timeouts: u32) {
        (0..timeouts).for_each(|_| drop(self.write_for_a_timeout()));
    }

    /// Proposes writes, and runs for one election timeout. Returns the writes that were accepted.
    fn write_for_a_timeout(&mut self) -> Vec<Ticket> {
        // Three writes of 1,500 bytes exceed `max_unapplied`, so they fill a node's backlog at
        // once.
        let (count, size) = match self.cell.load {
            Load::Overload => (3, 1500),
            Load::IdleAtFirst | Load::Writes => (1, 1),
        };
        let leader = self.sim.leader().unwrap_or(FIRST);
        let write = |_| self.sim.propose(leader, vec![0; size]).ok();
        let tickets = (0..count).filter_map(write).collect();
        self.run_for(TIMEOUT);
        tickets
    }

    /// Checks that two successive writes are answered, each within `timeouts` election timeouts.
    fn expect_answers(&mut self, timeouts: u32, when: &str) -> Verdict {
        let is_answered = (0..2).all(|_| self.is_answered_by(self.sim.now() + TIMEOUT * timeouts));
        demand(is_answered, format!("no write is answered {when}"))
    }

    fn is_answered_by(&mut self, end: Time) -> bool {
        let mut tickets = Vec::new();
        while self.sim.now() < end {
            tickets.extend(self.write_for_a_timeout());
            let has_reply =
                |ticket| matches!(self.sim.outcomes.get(ticket), Some(Outcome::Decided(Ok(_))));
            if tickets.iter().any(has_reply) {
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With this seed, the leader's slow operations overlap for long enough only after a snapshot
    /// has shifted them, about a minute into the fault.
    #[test]
    fn a_leader_may_step_down_late_if_its_files_and_state_machine_are_slow() {
        let cell = Cell {
            files: Part::IsSlow,
            state: Part::IsSlow,
            load: Load::Overload,
            returns: Return::ByTransfers,
            ..Cell::HUNG_FILES_EVERYWHERE
        };
        let mut run = Run::new(328_534_374 << 16 | 265, cell);
        assert_eq!(run.judge(), Ok(()));
        assert_eq!(run.step_downs.first(), Some(&FIRST));
    }
}
