//! Tests that a leader is elected when followers campaign in a fixed order (ordered succession).
//! The tests use several election timeout ranges, including one whose minimum equals its maximum.
//!
//! All nodes have identical logs, links and disks, so only their timeouts can break a tie.

use std::time::Duration;

use biglock::NodeId;
use biglock_doubles::sweep;

use crate::{DiskFaults, Sim};

const MILLI: Duration = Duration::from_millis(1);

/// The minimum and maximum election timeouts to test, in milliseconds. The last pair is the
/// default.
const RANGES: [(u32, u32); 5] = [(300, 300), (500, 505), (250, 300), (150, 200), (150, 300)];

/// The round-trip times to test, in milliseconds. The last exceeds most of the election timeouts.
const ROUND_TRIPS: [u32; 4] = [1, 20, 100, 400];

/// The number of clusters that are simulated for each test case.
const RUNS: u32 = 4;

/// The number of clusters for a test case whose first [`RUNS`] clusters were too slow on average.
/// Each split vote doubles the timeouts, so a rare series of them can dominate so small a sample.
const RUNS_IN_DOUBT: u32 = 16;

#[derive(Clone, Copy, Debug)]
struct Cell {
    range: (u32, u32),
    round_trip: u32,
    nodes: u64,
    pre_vote: bool,
    /// If true, the election follows a leader's crash. Otherwise all nodes start at the same
    /// moment.
    is_failover: bool,
}

/// Runs every case in the test matrix, and reports those whose mean time without a leader is too
/// long.
pub fn every_range_elects_a_leader(seed: u64) {
    check(&cells_with_seeds(seed));
}

/// Runs a sample of the test matrix. Each case gets the same seeds as in a full run.
pub(super) fn check_sample(seed: u64) {
    let cells = sweep::sample(cells_with_seeds(seed), 12, |(it, _)| {
        [
            &it.range,
            &it.round_trip,
            &it.nodes,
            &it.pre_vote,
            &it.is_failover,
        ]
    });
    check(&cells);
}

fn cells_with_seeds(seed: u64) -> Vec<(Cell, Vec<u64>)> {
    let mut random = fastrand::Rng::with_seed(seed);
    let with_seeds = |cell| (cell, (0..RUNS).map(|_| random.u64(..)).collect());
    Cell::all().into_iter().map(with_seeds).collect()
}

fn check(cells: &[(Cell, Vec<u64>)]) {
    let judge = |(cell, seeds): &(Cell, Vec<u64>)| {
        let mut mean = cell.mean_time_without_leader(seeds);
        if mean >= cell.limit() {
            // Keep the slow runs in the sample, so that one that never elects a leader still fails.
            let (mut random, mut seeds) = (fastrand::Rng::with_seed(seeds[0]), seeds.clone());
            seeds.extend((RUNS..RUNS_IN_DOUBT).map(|_| random.u64(..)));
            mean = cell.mean_time_without_leader(&seeds);
        }
        (mean >= cell.limit()).then(|| format!("{mean:.1?}: {cell:?}"))
    };
    let wrong: Vec<String> = cells.iter().filter_map(judge).collect();
    let (count, all, list) = (wrong.len(), cells.len(), wrong.join("\n"));
    assert!(count == 0, "{count} of {all} cells are wrong:\n{list}");
}

impl Cell {
    fn all() -> Vec<Cell> {
        let mut cells = Vec::new();
        for range in RANGES {
            for round_trip in ROUND_TRIPS {
                for nodes in [3, 4, 5] {
                    for pre_vote in [true, false] {
                        cells.extend([true, false].map(|is_failover| Cell {
                            range,
                            round_trip,
                            nodes,
                            pre_vote,
                            is_failover,
                        }));
                    }
                }
            }
        }
        cells
    }

    fn shortest(&self) -> Duration {
        self.range.0 * MILLI
    }

    /// The limit on the mean time without a leader. It grows with the round-trip time, because slow
    /// links cause split votes with any timeout range.
    fn limit(&self) -> Duration {
        6 * self.shortest() + 40 * self.round_trip * MILLI
    }

    /// Simulates one cluster for each seed. A run gives up once it alone puts the mean over the
    /// limit.
    fn mean_time_without_leader(&self, seeds: &[u64]) -> Duration {
        let runs = seeds.len() as u32;
        let time = |&seed: &u64| self.time_without_leader(seed, runs * self.limit());
        seeds.iter().map(time).sum::<Duration>() / runs
    }

    /// Measures the time until a new leader commits an entry, but at most `longest`.
    fn time_without_leader(&self, seed: u64, longest: Duration) -> Duration {
        let mut sim = self.machines(seed);
        if self.is_failover {
            // Give node 1 a head start while the network is still fast, so that it wins the first
            // election with any timeout range.
            sim.start(NodeId(1));
            sim.run_for(self.shortest() / 2);
            sim.start_all();
            assert!(sim.run_until(longest, |sim| sim.last_committed() > 0));
            sim.run_for(self.shortest() / 2);
        }
        let delay = self.round_trip * MILLI / 2;
        sim.network().weather.delay = delay..delay;
        if self.is_failover {
            // Run for one heartbeat interval with the fixed delay, so that the leader's last
            // heartbeat reaches all followers at the same moment.
            sim.run_for(self.shortest() / 5);
            sim.crash(sim.leader().expect("the first leader stays"));
        } else {
            sim.start_all();
        }
        let (begin, committed) = (sim.now(), sim.last_committed());
        sim.run_until(longest, |sim| sim.last_committed() > committed);
        sim.now().since(begin)
    }

    fn machines(&self, seed: u64) -> Sim {
        let disks = DiskFaults {
            latency: MILLI..MILLI,
            ..DiskFaults::default()
        };
        let mut sim = Sim::of_machines(seed, self.nodes, disks, |settings| {
            settings.election_timeout_min = self.shortest();
            settings.election_timeout_max = self.range.1 * MILLI;
            settings.heartbeat = self.shortest() / 5;
            settings.pre_vote = self.pre_vote;
        });
        for machine in sim.machines.values_mut() {
            machine.features.ordered_succession = true;
        }
        sim
    }
}
