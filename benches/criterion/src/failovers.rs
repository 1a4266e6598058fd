//! The criterion benchmarks of leader failover.
//!
//! Each criterion sample is a single failover, so criterion's plots show the distribution of
//! failover times.

use std::path::Path;
use std::time::Duration;

use biglock_benches::failover::etcd;
use biglock_benches::failover::rounds::{Round, Rounds};
use biglock_benches::failover::scenario::{Failure, Measured, Scenario, System, Timeouts};
use biglock_benches::report::rows::{OUTAGES, OutageRow};
use biglock_benches::support::nodes::Store;
use biglock_benches::support::results::save_if_measured;
use criterion::{Criterion, SamplingMode};

/// The default number of failovers per benchmark. `--sample-size` overrides it.
const ROUNDS: usize = 30;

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
pub(crate) fn outages(scratch: &Path) -> Vec<Measured> {
    let program = etcd::find();
    let both = |row: &OutageRow| {
        let etcd = program.as_ref().and_then(|program| row.etcd(program));
        [Some(row.biglock()), etcd]
    };
    let scenarios = OUTAGES.iter().flat_map(both).flatten();
    let named = scenarios.map(|scenario| (outage_function(&scenario), scenario));
    run("outage", named, |round| round.outage, scratch)
}

/// Measures the time to replace a leader that is suspended by SIGSTOP, in several configurations.
pub(crate) fn silent_leaders(scratch: &Path) -> Vec<Measured> {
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
    run("failover", named, election, scratch)
}

/// Measures the time to replace a killed leader, with and without the failure detector.
pub(crate) fn killed_leaders(scratch: &Path) -> Vec<Measured> {
    let named = [(30, false), (30, true), (10, true)].map(|(heartbeat, check_processes)| {
        let scenario = Scenario {
            timeouts: Timeouts::new(150, 300, heartbeat),
            check_processes,
            ..Scenario::new(Failure::Killed, 5)
        };
        let checks = if check_processes { ", checks" } else { "" };
        (format!("heartbeat {heartbeat} ms{checks}"), scenario)
    });
    run("killed_leader", named, election, scratch)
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
) -> Vec<Measured> {
    let defaults = Criterion::default()
        .sample_size(ROUNDS)
        .warm_up_time(Duration::from_nanos(1))
        .nresamples(10_000);
    let mut criterion = crate::configure(defaults, target);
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
    measured
}

/// Panics on an error, which is the only way to fail a criterion benchmark. The overview table of
/// `cargo bench` shows the panic message in the benchmark's row.
fn or_panic<T>(result: Result<T, String>) -> T {
    result.unwrap_or_else(|why| panic!("{why}"))
}
