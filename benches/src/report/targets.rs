//! The bench targets that use criterion.

use std::path::Path;

use super::summary;
use crate::support::stopwatch::now;
use crate::{commit, election, failover, measures};

/// A bench target that uses criterion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// Elections and their floor.
    Elections,
    /// Failovers.
    Failover,
    /// Commits, and followers that catch up.
    Replication,
}

impl Target {
    /// All of them.
    pub const ALL: [Target; 3] = [Target::Elections, Target::Failover, Target::Replication];
}

/// Runs the benchmarks of these targets that the arguments select. Prints what was measured as
/// tables of ratios.
pub fn run(targets: &[Target], scratch: &Path) {
    let begin = now();
    for target in targets {
        match target {
            Target::Elections => election::benchmarks::run(scratch),
            Target::Failover => failover::benchmarks::run(scratch),
            Target::Replication => commit::benchmarks::run(scratch),
        }
    }
    if measures() {
        print!("{}", summary::since(scratch, now().since(begin)));
    }
}
