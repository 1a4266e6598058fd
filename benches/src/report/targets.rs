//! The bench targets that use criterion.

use std::path::Path;

use super::summary;
use crate::support::load::{Load, Ticks};
use crate::support::stopwatch::now;
use crate::{commit, election, failover, measures};

/// A bench target that uses criterion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// Elections and their floor.
    Elections,
    /// The outages of a client, beside those of etcd.
    Outage,
    /// Failovers after a leader falls silent.
    Failover,
    /// Failovers after a leader is killed.
    KilledLeader,
    /// Commits, and followers that catch up.
    Replication,
}

impl Target {
    /// All of them.
    pub const ALL: [Target; 5] = [
        Target::Elections,
        Target::Outage,
        Target::Failover,
        Target::KilledLeader,
        Target::Replication,
    ];
}

/// Runs the benchmarks of these targets that the arguments select. Prints what was measured as
/// tables of ratios.
pub fn run(targets: &[Target], scratch: &Path) {
    if failover::child::run_node() {
        return;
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
    if measures() {
        print!("{}", summary::since(scratch, now().since(begin)));
        print!("{}", Load::since(ticks).note(&[]));
    }
}
