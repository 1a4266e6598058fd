//! A call that begins during an outage succeeds if a third of its timeout is left afterwards.
//!
//! Only the client is cut off. The followers still hear the leader and keep naming it, so the
//! client cannot tell the outage from an overload, in which it should retry less often.

use std::iter::successors;
use std::time::Duration;

use super::{ALL, Call};
use crate::testbed::{State, Testbed, listing};
use crate::{check_cells, ms, sample};

/// The size of a fragmented request, in bytes.
const LARGE: usize = 2000;

/// The client's calls before the outage, from which it has derived its retry timer.
#[derive(Clone, Copy, Debug)]
enum History {
    NewClient,
    Fast,
    /// Each call took this percentage of the timeout.
    Slow {
        calls: usize,
        percent: u32,
    },
    /// The calls slowed down gradually, so the timer has followed them without any retry.
    SlowingDown,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    call: Call,
    timeout: Duration,
    history: History,
    /// Node 1 is the leader.
    unreachable: &'static [u64],
    /// The length of the outage, as a percentage of the timeout.
    outage_percent: u32,
    /// Determines the jitter of the retries.
    seed: u64,
}

impl Cell {
    /// Whether the next attempt may come after the deadline, depending on the jitter.
    /// The documentation of `Client` states these limits.
    fn is_beyond_the_limits(&self) -> bool {
        let (ends_late, is_total) = (self.outage_percent > 50, self.unreachable.len() == 3);
        match (self.call, self.history) {
            // The retry timer is longer than a third of the timeout.
            (Call::Read, History::SlowingDown) => self.timeout <= ms(2000),
            (Call::Read, _) => ends_late && is_total && self.timeout == ms(500),
            // Fragments have their own exponential backoff.
            (Call::LongCommand, _) => {
                ends_late && !is_total && (ms(1500)..=ms(2000)).contains(&self.timeout)
            }
            _ => false,
        }
    }
}

fn cells(seeds: u64) -> Vec<Cell> {
    let mut histories = vec![History::NewClient, History::Fast, History::SlowingDown];
    for calls in [1, 8] {
        histories.extend([5, 15, 30].map(|percent| History::Slow { calls, percent }));
    }
    let mut cells = Vec::new();
    for call in [Call::Command, Call::Read, Call::LongCommand] {
        for timeout in [500, 1000, 1500, 2000, 3000, 5000, 10_000].map(ms) {
            for &history in &histories {
                for unreachable in [&[1][..], &[1, 2, 3]] {
                    for outage_percent in [20, 40, 55, 66] {
                        cells.extend((0..seeds).map(|seed| Cell {
                            call,
                            timeout,
                            history,
                            unreachable,
                            outage_percent,
                            seed,
                        }));
                    }
                }
            }
        }
    }
    cells.retain(|cell| !cell.is_beyond_the_limits());
    cells
}

fn judge(cell: &Cell) -> Result<(), String> {
    let mut bed = Testbed::new(cell.seed);
    bed.add_cluster(ALL, 1, |_| ());
    bed.connect(listing(ALL, cell.timeout));
    let latencies = match cell.history {
        History::NewClient => Vec::new(),
        History::Fast => vec![Duration::ZERO; 20],
        History::Slow { calls, percent } => vec![cell.timeout * percent / 100; calls],
        History::SlowingDown => successors(Some(ms(50)), |latency| Some(*latency * 3 / 2))
            .take_while(|latency| *latency < cell.timeout / 2)
            .collect(),
    };
    for latency in latencies {
        bed.set_work(ALL, latency);
        let result = cell.call.make(&mut bed, LARGE);
        result.map_err(|why| format!("before the outage: {why}"))?;
    }
    bed.set_work(ALL, Duration::ZERO);

    let (unreachable, outage) = (cell.unreachable, cell.timeout * cell.outage_percent / 100);
    bed.set_state(unreachable, State::Hidden);
    bed.after(outage, |bed| bed.set_state(unreachable, State::Runs));
    let result = cell.call.make(&mut bed, LARGE);
    result.map_err(|why| why.to_string())
}

#[test]
fn a_call_succeeds_after_an_outage() {
    let cells = sample(cells(8), 30, |it| {
        [
            &it.call,
            &it.timeout,
            &it.history,
            &it.unreachable,
            &it.outage_percent,
        ]
    });
    check_cells(&cells, judge);
}
