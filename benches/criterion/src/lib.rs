//! The benchmarks that use criterion. `docs/methods.md` defines what each one measures.

mod commits;
mod elections;
mod failovers;
pub mod overview;

use std::path::Path;
use std::process::Command;

use biglock_benches::failover::child::run_node;
use biglock_benches::measures;
use biglock_benches::report::{self, latencies};
use biglock_benches::support::disk::memory_note;
use biglock_benches::support::filter::translate;
use biglock_benches::support::hosts::gain_namespaces;
use biglock_benches::support::load::{Load, Ticks};
use criterion::Criterion;

/// The environment variable that makes criterion connect to `cargo criterion`.
const CARGO_CRITERION: &str = "CARGO_CRITERION_PORT";

/// A bench target that uses criterion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// Elections and their lower bound.
    Elections,
    /// The outages of a client, compared with etcd.
    Outage,
    /// Failovers after a leader's process is stopped.
    Failover,
    /// Failovers after a leader is killed.
    KilledLeader,
    /// Commit latency and throughput.
    Replication,
}

impl Target {
    /// All bench targets that [`run`] accepts.
    const ALL: [Target; 5] = [
        Target::Elections,
        Target::Outage,
        Target::Failover,
        Target::KilledLeader,
        Target::Replication,
    ];
}

/// Runs those benchmarks in `targets` that match the command line, then prints their result tables.
pub fn run(targets: &[Target], scratch: &Path) {
    if run_node() {
        return;
    }
    if targets.contains(&Target::Outage) {
        gain_namespaces();
    }
    let (ticks, mut tables) = (Ticks::now(), String::new());
    for target in targets {
        tables += &match target {
            Target::Elections => table(elections::run(scratch), latencies::elections),
            Target::Outage => table(failovers::outages(scratch), report::failovers::outages),
            Target::Failover => table(
                failovers::silent_leaders(scratch),
                report::failovers::elections,
            ),
            Target::KilledLeader => table(
                failovers::killed_leaders(scratch),
                report::failovers::elections,
            ),
            Target::Replication => table(commits::run(scratch), latencies::commits),
        };
    }
    if !measures() {
        return;
    }
    if tables.is_empty() && selects_nothing() {
        eprintln!(
            "No benchmark has a matching name. Try `cargo bench -- election`, `outage` or \
             `commit`.\n`cargo bench -- --list` prints all names, and `cargo bench --bench NAME` \
             runs a target such as `situation`."
        );
    } else {
        let busy = Load::since(ticks).note(&[]);
        print!("{tables}{}{busy}", memory_note(scratch));
    }
}

/// Formats the results of a target, unless none of its benchmarks ran.
fn table<T>(measured: Vec<T>, format: fn(&[T]) -> String) -> String {
    if measured.is_empty() {
        return String::new();
    }
    format(&measured)
}

/// Configures criterion from the command line, with any topic word in the filter expanded to match
/// the benchmark names of `target`.
fn configure(criterion: Criterion, target: &str) -> Criterion {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let criterion = criterion.configure_from_args();
    match translate(&arguments, target) {
        Some(filter) => criterion.with_filter(filter),
        None => criterion,
    }
}

/// Whether the command line's filter matches no benchmark. Criterion is silent in that case, so
/// this finds out by running the executable again with `--list`.
fn selects_nothing() -> bool {
    let Ok(program) = std::env::current_exe() else {
        return false;
    };
    let mut list = Command::new(program);
    list.args(std::env::args().skip(1)).arg("--list");
    // The child fails if another argument conflicts with `--list`. Its empty output then says
    // nothing about the filter, so check the exit status too.
    let names = list.env_remove(CARGO_CRITERION).output();
    names.is_ok_and(|names| names.status.success() && names.stdout.trim_ascii().is_empty())
}
