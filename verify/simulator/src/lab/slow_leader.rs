//! Tests a leader whose disk is slower than its followers', with the default limits and commands of
//! realistic sizes. The leader delays commits to bound its memory. In every test, its log must stay
//! bounded, no proposal may end as `Unknown`, and callers that wait for their replies must never
//! find it busy.

mod load;
mod reports;
mod run;

use std::fmt::Debug;
use std::time::Duration;

use biglock::NodeId;
use biglock::raft::{Change, TransferRefused};
use biglock_doubles::sweep;

use self::load::{Callers, MIB};
pub(super) use self::reports::check_sample_of_reports;
pub use self::reports::only_a_lasting_delay_is_reported;
use self::run::{FIRST, Run, Verdict, demand};
use crate::{Outcome, Sim};

const SECOND: NodeId = NodeId(2);

/// The throughput of the slow disk, in MiB per second. A leader steps down below 10 MB per second.
const SLOW: u64 = 12;

/// The throughput of the other disks, in MiB per second.
const FAST: u64 = 100;

const CALLERS: [Callers; 4] = [
    Callers::Small,
    Callers::Overload,
    Callers::Large,
    Callers::Mixed,
];

/// What happens once the slow leader is far behind.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// The load continues, with reads on all nodes.
    Reads,
    /// The leader's disk hangs.
    Hang,
    /// The leader's disk becomes so slow that the leader steps down during a write.
    Crawl,
    /// The leader is removed.
    Removal,
    /// The leader's disk hangs, and the leader is removed before it notices.
    HangAndRemoval,
    /// The leader becomes a learner.
    Demotion,
    Transfer,
    /// A transfer that appends no entry, so that the leader may step down with delayed commits.
    ForcedTransfer,
    /// The leadership is transferred, and then returns to the slow node.
    Return,
    /// Followers crash, so that the majority needs the leader's disk.
    FollowersCrash,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    event: Event,
    callers: Callers,
    /// The maximum election timeout.
    timeout: Duration,
    nodes: usize,
}

fn cells() -> Vec<Cell> {
    use Event::*;
    let events = [
        Reads,
        Hang,
        Crawl,
        Removal,
        HangAndRemoval,
        Demotion,
        Transfer,
        ForcedTransfer,
        Return,
        FollowersCrash,
    ];
    let mut cells = Vec::new();
    for event in events {
        for callers in CALLERS {
            for (timeout_ms, nodes) in [(100, 3), (300, 3), (2000, 3), (300, 5)] {
                cells.push(Cell {
                    event,
                    callers,
                    timeout: Duration::from_millis(timeout_ms),
                    nodes,
                });
            }
        }
    }
    cells
}

/// Runs every case in the test matrix, and reports all that fail.
pub fn every_combination_of_load_and_event(seed: u64) {
    check(seed, &Vec::from_iter((0..).zip(cells())), judge);
}

/// Runs a sample of the test matrix. Each case gets the same seed as in a full run.
pub(super) fn check_sample(seed: u64) {
    let cells = sweep::sample((0..).zip(cells()), 1, |(_, it)| {
        [&it.event, &it.callers, &it.timeout, &it.nodes]
    });
    check(seed, &cells, judge);
}

/// Judges each numbered cell with a seed of its own, and reports all that fail.
fn check<Cell: Copy + Debug>(seed: u64, cells: &[(u64, Cell)], judge: fn(u64, Cell) -> Verdict) {
    let judge = |&(number, cell): &(u64, Cell)| {
        let why = judge(seed << 16 | number, cell).err()?;
        Some(format!("{why}: {cell:?}"))
    };
    let wrong: Vec<String> = cells.iter().filter_map(judge).collect();
    let (count, all, list) = (wrong.len(), cells.len(), wrong.join("\n"));
    assert!(count == 0, "{count} of {all} cells are wrong:\n{list}");
}

fn judge(seed: u64, cell: Cell) -> Verdict {
    let mut disks = vec![FAST; cell.nodes];
    disks[0] = SLOW;
    let mut run = Run::new(seed, &disks, cell.timeout);
    run.load.callers = Some(cell.callers);
    let is_behind = |run: &Run| unwritten_commits(run) >= 32 * MIB;
    run.expect(seconds(10), "the followers never get ahead", is_behind)?;
    let offset = Duration::from_millis(run.sim.random().u64(..200));
    run.pass(offset)?;
    demand(run.sim.leads(FIRST), "a slow leader steps down")?;
    match cell.event {
        Event::Reads => serves_reads(&mut run)?,
        Event::Hang => steps_down(&mut run, |run| run.sim.stall_disk(FIRST, seconds(3600)))?,
        Event::Crawl => steps_down(&mut run, |run| {
            run.sim.disk(FIRST).limit_throughput(MIB as u64 / 16);
        })?,
        Event::Removal => leaves(&mut run, &Change::Remove(FIRST))?,
        Event::HangAndRemoval => {
            run.sim.stall_disk(FIRST, seconds(3600));
            leaves(&mut run, &Change::Remove(FIRST))?;
        }
        Event::Demotion => leaves(&mut run, &Change::Demote(FIRST))?,
        Event::Transfer => transfers(&mut run, FIRST, SECOND, Sim::transfer)?,
        Event::ForcedTransfer => transfers(&mut run, FIRST, SECOND, Sim::force_transfer)?,
        Event::Return => {
            transfers(&mut run, FIRST, SECOND, Sim::transfer)?;
            returns(&mut run)?;
        }
        Event::FollowersCrash => {
            let crashed = (2..).take(cell.nodes / 2).map(NodeId);
            crashed.for_each(|id| run.sim.crash(id));
            run.pass(seconds(10))?;
            demand(run.sim.leads(FIRST), "the leader steps down")?;
        }
    }
    run.finish()
}

/// The leader stays, and keeps committing. Reads do not wait for its disk.
fn serves_reads(run: &mut Run) -> Verdict {
    let (term, before) = (run.sim.term(FIRST), run.answered_bytes);
    for id in [FIRST, SECOND].repeat(50) {
        let read = run.sim.read(id, "key");
        let ticket = read.map_err(|why| format!("a read is refused: {why:?}"))?;
        let has_ended = |run: &Run| run.sim.has_ended(ticket);
        // A follower may first have to receive and write the commands in flight.
        let limit = Duration::from_millis(if id == FIRST { 50 } else { 1000 });
        run.expect(limit, "a read waits for the disk", has_ended)?;
        let outcome = run.sim.take_outcome(ticket);
        let is_served = matches!(outcome, Some(Outcome::Served(Ok(()), _)));
        demand(is_served, format!("a read ends as {outcome:?}"))?;
        run.pass(Duration::from_millis(100))?;
    }
    let stays = run.sim.leads(FIRST) && run.sim.term(FIRST) == term;
    demand(stays, "a slow leader steps down")?;
    // At least ten seconds have passed, but the last write may not have ended.
    let answered = (run.answered_bytes - before) / MIB;
    demand(answered >= 32, format!("only {answered} MiB are answered"))
}

/// After the `fault`, the leader steps down.
fn steps_down(run: &mut Run, fault: impl Fn(&mut Run)) -> Verdict {
    fault(run);
    // The fault may affect only the next write, so allow for two writes of 112 MiB at 10 MB/s.
    let limit = run.timeout * 5 + seconds(2 * 12);
    let is_replaced = |run: &Run| run.sim.leader().is_some_and(|id| id != FIRST);
    run.expect(limit, "a hung leader does not step down", is_replaced)?;
    writes_resume(run)
}

/// The leader's removal or demotion does not wait for its disk.
fn leaves(run: &mut Run, change: &Change) -> Verdict {
    let changed = run.sim.change_members(FIRST, change);
    let ticket = changed.map_err(|why| format!("the change is refused: {why:?}"))?;
    let is_replaced = |run: &Run| run.sim.leader().is_some_and(|id| id != FIRST);
    // The followers need less than a second to write the entries that precede the change.
    run.expect(seconds(2), "the change waits for the disk", is_replaced)?;
    let outcome = run.sim.take_outcome(ticket);
    let is_made = matches!(outcome, Some(Outcome::Decided(Ok(_))));
    demand(is_made, format!("the change ends as {outcome:?}"))?;
    writes_resume(run)
}

type BeginTransfer = fn(&mut Sim, NodeId, NodeId) -> Result<(), Option<TransferRefused>>;

/// A leadership transfer does not wait for the old leader's disk.
fn transfers(run: &mut Run, from: NodeId, to: NodeId, begin: BeginTransfer) -> Verdict {
    // A transfer fails if the target needs more than one election timeout to catch up. So let the
    // followers finish the commands in flight, as an operator would after such a failure.
    let load = std::mem::take(&mut run.load);
    let has_caught_up = |run: &Run| {
        let end = |id| run.sim.raft(id).map(|raft| raft.log().last().index);
        run.sim.raft(to).map(|raft| raft.durable_log()) == end(from)
    };
    run.expect(seconds(30), "the target stays behind", has_caught_up)?;
    run.pass(Duration::from_millis(20))?;
    let begun = begin(&mut run.sim, from, to);
    begun.map_err(|why| format!("the transfer is refused: {why:?}"))?;
    let leads = |run: &Run| run.sim.leads(to);
    run.expect(run.timeout, "the transfer waits for the disk", leads)?;
    run.load = load;
    writes_resume(run)
}

/// The slow node is elected again. It commits its first entry at once, and is again limited.
fn returns(run: &mut Run) -> Verdict {
    transfers(run, SECOND, FIRST, Sim::transfer)?;
    run.pass(seconds(3))?;
    demand(run.sim.leads(FIRST), "a slow leader steps down")
}

/// The new leader commits a command of its own term.
fn writes_resume(run: &mut Run) -> Verdict {
    let leader = run.sim.leader().and_then(|id| run.sim.raft(id));
    let noop = leader.map_or(0, |raft| raft.log().first_of(raft.term()));
    let commits = |run: &Run| run.sim.last_committed() > noop;
    run.expect(seconds(2), "the new leader does not commit", commits)
}

/// The size of the entries that the first leader has committed, but not yet written.
fn unwritten_commits(run: &Run) -> usize {
    let raft = run.sim.raft(FIRST).expect("it runs");
    let unwritten = raft.log().iter_from(raft.durable_log() + 1);
    let committed = unwritten.take_while(|(index, _)| *index <= raft.commit());
    committed.map(|(_, entry)| entry.size()).sum()
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}
