//! A call that begins during an outage succeeds if a third of its timeout is left afterwards.
//!
//! Only the client is cut off. The followers still hear the leader and keep naming it, so the
//! client cannot tell the outage from an overload, in which it should retry less often.

use std::iter::successors;
use std::time::Duration;

use biglock_doubles::sweep;

use super::network::{Network, Nodes, listing};
use super::node::{Node, State};
use super::{Call, check_cells, ms};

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

fn set_state(nodes: &mut Nodes, ids: &[u64], state: State) {
    for id in ids {
        nodes.get_mut(id).unwrap().state = state;
    }
}

fn judge(cell: &Cell) -> Result<(), String> {
    let ids = [1, 2, 3];
    let (nodes, config) = (Node::cluster(&ids, 5, 1), listing(&ids, cell.timeout));
    let (network, client) = Network::with_seeded_client(nodes, config, cell.seed);
    let set_work = |work| {
        for node in network.site().nodes.values_mut() {
            node.work = work;
        }
    };
    let latencies = match cell.history {
        History::NewClient => Vec::new(),
        History::Fast => vec![Duration::ZERO; 20],
        History::Slow { calls, percent } => vec![cell.timeout * percent / 100; calls],
        History::SlowingDown => successors(Some(ms(50)), |latency| Some(*latency * 3 / 2))
            .take_while(|latency| *latency < cell.timeout / 2)
            .collect(),
    };
    for latency in latencies {
        set_work(latency);
        let result = cell.call.make(&client, LARGE);
        result.map_err(|why| format!("before the outage: {why}"))?;
    }
    set_work(Duration::ZERO);

    let (unreachable, outage) = (cell.unreachable, cell.timeout * cell.outage_percent / 100);
    set_state(&mut network.site().nodes, unreachable, State::Hidden);
    let reconnect = move |nodes: &mut Nodes| set_state(nodes, unreachable, State::Runs);
    network.site().change_after(outage, reconnect);
    let result = cell.call.make(&client, LARGE);
    result.map_err(|why| why.to_string())
}

#[test]
fn a_call_succeeds_after_an_outage() {
    let cells = sweep::select(cells(1), 100, |it| {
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

#[test]
#[ignore = "takes a quarter of a minute; `.ci/run release seeds` runs it"]
fn a_call_succeeds_after_an_outage_with_other_jitter() {
    check_cells(&cells(8), judge);
}
