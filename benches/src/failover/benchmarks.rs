//! The criterion benchmarks of leader failover.
//!
//! Each criterion sample is a single failover, so criterion's plots show the distribution of
//! failover times.

use std::path::Path;
use std::time::Duration;

use criterion::{Criterion, SamplingMode};

use super::etcd;
use super::rounds::{Round, Rounds};
use super::scenario::{Failure, Measured, Scenario, System, Timeouts};
use crate::support::filter;
use crate::support::nodes::Store;
use crate::support::results::save_if_measured;

/// The default number of failovers per benchmark. `--sample-size` overrides it.
const ROUNDS: usize = 30;

/// A row of the table of outages.
#[derive(Clone, Copy, Debug)]
pub struct OutageRow {
    /// What happens to the leader.
    pub failure: Failure,
    /// The number of nodes.
    pub nodes: usize,
}

/// The rows of the table of client outages.
pub const OUTAGES: [OutageRow; 5] = [
    OutageRow::new(Failure::Killed, 3),
    OutageRow::new(Failure::Dead, 3),
    OutageRow::new(Failure::Silent, 3),
    OutageRow::new(Failure::Terminated, 3),
    OutageRow::new(Failure::Removed, 3),
];

impl OutageRow {
    const fn new(failure: Failure, nodes: usize) -> OutageRow {
        OutageRow { failure, nodes }
    }

    /// The scenario for Biglock.
    pub fn biglock(&self) -> Scenario {
        Scenario::new(self.failure, self.nodes)
    }

    /// This row's scenario for the etcd binary at `program`. Returns `None` for `Failure::Removed`,
    /// because a removed etcd member cannot rejoin for the next failover.
    pub fn etcd(&self, program: &Path) -> Option<Scenario> {
        (self.failure != Failure::Removed).then(|| Scenario {
            system: System::Etcd(program.into()),
            ..self.biglock()
        })
    }
}

/// The full criterion name of the outage benchmark for `scenario`, which comes from [`OUTAGES`].
pub(crate) fn outage_name(scenario: &Scenario) -> String {
    format!("outage/{}", outage_function(scenario))
}

fn outage_function(scenario: &Scenario) -> String {
    let is_etcd = matches!(scenario.system, System::Etcd(_));
    let system = if is_etcd { "etcd" } else { "Biglock" };
    format!("{system}, {}, {} nodes", scenario.failure, scenario.nodes)
}

/// Measures client outages during failover. Each scenario runs with Biglock and then, if it is
/// installed, with etcd.
pub(crate) fn outages(scratch: &Path) {
    let program = etcd::find();
    let both = |row: &OutageRow| {
        let etcd = program.as_ref().and_then(|program| row.etcd(program));
        [Some(row.biglock()), etcd]
    };
    let scenarios = OUTAGES.iter().flat_map(both).flatten();
    let named = scenarios.map(|scenario| (outage_function(&scenario), scenario));
    run("outage", named, |round| round.outage, scratch);
}

/// Measures the time to replace a leader that is suspended by SIGSTOP, in several configurations.
pub(crate) fn silent_leaders(scratch: &Path) {
    let (usual, short) = (Timeouts::new(150, 300, 15), Timeouts::new(12, 24, 2));
    let settings = [
        (Store::Memory, 3, true, usual),
        (Store::Memory, 5, true, usual),
        (Store::Memory, 5, false, usual),
        (Store::Memory, 5, true, short),
        (Store::Memory, 5, false, short),
        (Store::Durable, 5, true, usual),
        (Store::Durable, 5, true, short),
    ];
    let named = settings.map(|(store, nodes, pre_vote, timeouts)| {
        let (Timeouts { min, max, .. }, suffix) =
            (timeouts, if pre_vote { ", pre-vote" } else { "" });
        let scenario = Scenario {
            timeouts,
            pre_vote,
            store,
            ..Scenario::new(Failure::Silent, nodes)
        };
        (
            format!("UDP {store}, {nodes} nodes, {min}-{max} ms{suffix}"),
            scenario,
        )
    });
    run("failover", named, election, scratch);
}

/// Measures the time to replace a killed leader, with and without the failure detector.
pub(crate) fn killed_leaders(scratch: &Path) {
    let named = [(30, false), (30, true), (10, true)].map(|(heartbeat, check_processes)| {
        let scenario = Scenario {
            timeouts: Timeouts::new(150, 300, heartbeat),
            check_processes,
            ..Scenario::new(Failure::Killed, 5)
        };
        let checks = if check_processes { ", checks" } else { "" };
        (format!("heartbeat {heartbeat} ms{checks}"), scenario)
    });
    run("killed_leader", named, election, scratch);
}

fn election(round: Round) -> Duration {
    round.election.expect("Biglock reports its elections")
}

/// Runs a criterion benchmark for each scenario that the command line selects, and saves the
/// samples under the name `target`. `time` extracts the duration to report to criterion: either the
/// client's outage or the election time.
fn run(
    target: &str,
    scenarios: impl IntoIterator<Item = (String, Scenario)>,
    time: fn(Round) -> Duration,
    scratch: &Path,
) {
    let defaults = Criterion::default()
        .sample_size(ROUNDS)
        .warm_up_time(Duration::from_nanos(1))
        .nresamples(10_000);
    let mut criterion = filter::configure(defaults, target);
    let mut group = criterion.benchmark_group(target);
    group.sampling_mode(SamplingMode::Flat);
    // This tiny measurement time makes criterion run just one failover per sample.
    group.measurement_time(Duration::from_micros(1));
    let mut measured: Vec<Measured> = Vec::new();
    for (name, scenario) in scenarios {
        if let Err(why) = scenario.failure.check() {
            eprintln!("{target}/{name} is left out: {why}");
            continue;
        }
        let mut running = None;
        group.bench_function(name, |bencher| {
            let rounds = running.get_or_insert_with(|| or_panic(Rounds::start(&scenario, scratch)));
            bencher.iter_custom(|count| {
                (0..count)
                    .map(|_| time(or_panic(rounds.fail_leader())))
                    .sum()
            });
        });
        measured.extend(running.map(|rounds| (scenario, rounds.samples().clone())));
    }
    group.finish();
    criterion.final_summary();
    save_if_measured(scratch, target, &measured);
}

/// Panics on an error, which is the only way to fail a criterion benchmark. The overview table of
/// `cargo bench` shows the panic message in the benchmark's row.
fn or_panic<T>(result: Result<T, String>) -> T {
    result.unwrap_or_else(|why| panic!("{why}"))
}
