//! Tests when a leader reports that its disk cannot keep up.

use std::ops::Range;
use std::time::Duration;

use biglock::node::DiskCondition;
use biglock_doubles::sweep;

use super::load::{Callers, Load, MIB, Stream};
use super::run::{FIRST, Run, Verdict, demand};
use super::{CALLERS, FAST, SECOND, SLOW, check, seconds, transfers};
use crate::Sim;

/// The throughput of a leader's disk that cannot keep up with any load here, in MiB per second.
const TOO_SLOW: u64 = 20;

const DEFAULT_TIMEOUT: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug)]
enum Situation {
    /// The leader's disk is slower than the followers' disks and than the load. Only this situation
    /// must be reported.
    SlowLeader,
    /// The same disks, but the load comes in bursts. Between them, a stream is only light.
    Bursts,
    /// The leader's disk is slow only while it writes one snapshot.
    Snapshot,
    /// All disks are much slower than the load.
    EqualDisks,
    /// All disks are almost fast enough for a stream, so that the backlog grows slowly.
    EqualDisksNearTheLoad,
}

/// What delays the followers' acknowledgements, besides the throughput of their disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Followers {
    Prompt,
    /// Each fsync takes 20 ms.
    SlowFsync,
    /// The round-trip time is 20 ms.
    Distant,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    situation: Situation,
    load: Load,
    followers: Followers,
    /// The maximum election timeout. A tenth of it is the interval between the leader's samples.
    timeout: Duration,
    nodes: usize,
}

fn loads() -> Vec<Load> {
    let mut loads = Vec::new();
    for callers in CALLERS.into_iter().chain([Callers::Bulk]).map(Some) {
        loads.extend([None, Some(Stream::Light)].map(|stream| Load { callers, stream }));
    }
    for stream in [Stream::Heavy, Stream::Mixed].map(Some) {
        loads.push(Load {
            callers: None,
            stream,
        });
    }
    loads
}

fn cells() -> Vec<Cell> {
    use Followers::*;
    use Situation::*;
    let clusters = [
        (Prompt, DEFAULT_TIMEOUT, 3),
        (SlowFsync, DEFAULT_TIMEOUT, 3),
        (SlowFsync, seconds(4), 3),
        (Distant, DEFAULT_TIMEOUT, 5),
    ];
    let mut cells = Vec::new();
    for situation in [
        SlowLeader,
        Bursts,
        Snapshot,
        EqualDisks,
        EqualDisksNearTheLoad,
    ] {
        for load in loads() {
            for (followers, timeout, nodes) in clusters {
                // At a higher latency, these callers write too little for any disk to fall behind.
                if load.callers != Some(Callers::Small) || followers == Prompt {
                    cells.push(Cell {
                        situation,
                        load,
                        followers,
                        timeout,
                        nodes,
                    });
                }
            }
        }
    }
    cells
}

/// A leader's disk is reported as slow while it keeps holding back commits, and a leadership
/// transfer ends that. Single bursts, a single snapshot and equally fast disks cause no report.
pub fn only_a_lasting_delay_is_reported(seed: u64) {
    check(seed, &Vec::from_iter((0..).zip(cells())), judge);
}

/// Runs the basic cases and a sample of the others. Each case gets the same seed as in a full run.
pub(in crate::lab) fn check_sample_of_reports(seed: u64) {
    let (mut chosen, others): (Vec<_>, Vec<_>) =
        (0..).zip(cells()).partition(|(_, it)| is_basic(it));
    chosen.extend(sweep::sample(others, 1, |(_, it)| {
        [
            &it.situation,
            &it.load,
            &it.followers,
            &it.timeout,
            &it.nodes,
        ]
    }));
    check(seed, &chosen, judge);
}

/// The basic cases are each kind of callers in the default cluster, and a slow leader under a heavy
/// stream in each cluster.
fn is_basic(cell: &Cell) -> bool {
    let has_only_callers = cell.followers == Followers::Prompt && cell.load.stream.is_none();
    match cell.situation {
        Situation::SlowLeader => has_only_callers || cell.load.callers.is_none(),
        Situation::Bursts | Situation::EqualDisks => has_only_callers,
        Situation::Snapshot | Situation::EqualDisksNearTheLoad => false,
    }
}

fn judge(seed: u64, cell: Cell) -> Verdict {
    let (leader_disk, other_disks) = match cell.situation {
        Situation::SlowLeader | Situation::Bursts | Situation::Snapshot => (TOO_SLOW, FAST),
        Situation::EqualDisks => (SLOW, SLOW),
        Situation::EqualDisksNearTheLoad => (23, 23),
    };
    let mut run = start(seed, cell, leader_disk, other_disks);
    match cell.situation {
        Situation::SlowLeader => return is_reported(&mut run, cell),
        Situation::Bursts => write_bursts(&mut run)?,
        Situation::Snapshot => take_slow_snapshot(&mut run)?,
        Situation::EqualDisks | Situation::EqualDisksNearTheLoad => run.pass(seconds(60))?,
    }
    demand(run.sim.leads(FIRST), "the leader steps down")?;
    demand(!run.has_warned, "a false alarm")
}

/// Starts the cell's cluster and its load. The throughputs are in MiB per second.
fn start(seed: u64, cell: Cell, leader_disk: u64, other_disks: u64) -> Run {
    let mut disks = vec![other_disks; cell.nodes];
    disks[0] = leader_disk;
    let mut run = Run::new(seed, &disks, cell.timeout);
    let around = |time: Duration| time * 9 / 10..time * 11 / 10;
    let delay = Duration::from_millis(20);
    match cell.followers {
        Followers::Prompt => {}
        Followers::SlowFsync => {
            for id in run.sim.ids().filter(|&id| id != FIRST) {
                run.sim.disk(id).change(|disk| disk.latency = around(delay));
            }
        }
        Followers::Distant => run.sim.network().weather.delay = around(delay / 2),
    }
    run.load = cell.load;
    run
}

fn is_reported(run: &mut Run, cell: Cell) -> Verdict {
    let is_slow = |run: &Run| run.condition(FIRST) == DiskCondition::Slow;
    // A stream builds up its backlog slowly, and rare samples can misjudge a period.
    let is_quick = cell.load.callers.is_some() && cell.timeout == DEFAULT_TIMEOUT;
    let limit = seconds(if is_quick { 25 } else { 60 });
    run.expect(limit, "the disk is not reported", is_slow)?;
    let has_ended = run.run_until(seconds(10), |run| !is_slow(run))?;
    if has_ended {
        // `held_commits.rs` states this limit. Of these loads, only the mixed callers make a
        // follower drop entries, and only a stream would reveal that loss at once.
        let drops_entries = cell.load.callers == Some(Callers::Mixed) && cell.load.stream.is_none();
        let may_lapse = drops_entries && cell.timeout > DEFAULT_TIMEOUT;
        demand(may_lapse, "the report ends too early")?;
        run.expect(limit, "the report does not return", is_slow)?;
    }
    transfers(run, FIRST, SECOND, Sim::transfer)?;
    demand(!is_slow(run), "the report outlasts the leadership")?;
    let before = run.answered_bytes;
    run.pass(seconds(3))?;
    let rate = (run.answered_bytes - before) as u64 / MIB as u64 / 3;
    // A stream has a fixed rate, and callers are slowed down by the followers' latency.
    let is_unlimited = cell.load.callers.is_some() && cell.followers == Followers::Prompt;
    let needed = if is_unlimited { FAST / 2 } else { TOO_SLOW };
    demand(rate > needed, format!("the new leader writes {rate} MiB/s"))
}

fn write_bursts(run: &mut Run) -> Verdict {
    let load = run.load;
    // A heavy stream needs this long to get 32 MiB ahead of the disk.
    let length = seconds(if load.callers.is_some() { 3 } else { 8 });
    for _ in 0..2 {
        run.load = load;
        run.pass(length)?;
        run.load = Load {
            callers: None,
            stream: load.stream.and(Some(Stream::Light)),
        };
        run.pass(seconds(15))?;
    }
    run.finish()
}

/// Takes one snapshot that lasts for many periods. When it ends, the leader's disk becomes as fast
/// as the followers' disks.
fn take_slow_snapshot(run: &mut Run) -> Verdict {
    let set_snapshot_time = |run: &mut Run, time: Option<Range<Duration>>| {
        let machine = run.sim.machines.get_mut(&FIRST).expect("the leader");
        machine.features.file_time = time;
    };
    // The length is random, so that the snapshot ends at any point of the leader's current write.
    // That point determines how far the followers stay ahead afterwards.
    let length = seconds(20) + Duration::from_millis(run.sim.random().u64(..2000));
    set_snapshot_time(run, Some(length..length + Duration::from_millis(1)));
    let ticket = run.sim.snapshot(FIRST).ok_or("the snapshot is refused")?;
    run.pass(length)?;
    demand(!run.sim.has_ended(ticket), "the snapshot ends too early")?;
    set_snapshot_time(run, None);
    run.sim.disk(FIRST).limit_throughput(FAST * MIB as u64);
    run.pass(seconds(15))?;
    demand(run.sim.has_ended(ticket), "the snapshot does not end")
}
