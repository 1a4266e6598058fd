//! The bench targets that use criterion.

use std::path::Path;
use std::process::Command;

use super::summary;
use crate::support::disk::memory_note;
use crate::support::hosts::gain_namespaces;
use crate::support::load::{Load, Ticks};
use crate::support::stopwatch::now;
use crate::{commit, election, failover, measures};

/// The environment variable that makes criterion connect to `cargo criterion`.
pub(super) const CARGO_CRITERION: &str = "CARGO_CRITERION_PORT";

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
    /// Commits, and followers that catch up.
    Replication,
}

impl Target {
    /// All bench targets that this module can run.
    pub const ALL: [Target; 5] = [
        Target::Elections,
        Target::Outage,
        Target::Failover,
        Target::KilledLeader,
        Target::Replication,
    ];
}

/// Runs those benchmarks in `targets` that match the command line, then prints their result tables.
pub fn run(targets: &[Target], scratch: &Path) {
    if failover::child::run_node() {
        return;
    }
    if targets.contains(&Target::Outage) {
        gain_namespaces();
    }
    let (begin, ticks) = (now(), Ticks::now());
    for target in targets {
        match target {
            Target::Elections => election::benchmarks::run(scratch),
            Target::Outage => failover::benchmarks::outages(scratch),
            Target::Failover => failover::benchmarks::silent_leaders(scratch),
            Target::KilledLeader => failover::benchmarks::killed_leaders(scratch),
            Target::Replication => commit::benchmarks::run(scratch),
        }
    }
    if !measures() {
        return;
    }
    let tables = summary::since(scratch, now().since(begin));
    if tables.is_empty() && selects_nothing() {
        eprintln!(
            "No benchmark has a matching name. Try `cargo bench -- election`, `outage` or \
             `commit`.\n`cargo bench -- --list` prints all names, and `cargo bench --bench NAME` \
             runs a target such as `hops`."
        );
    } else {
        let busy = Load::since(ticks).note(&[]);
        print!("{tables}{}{busy}", memory_note(scratch));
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
