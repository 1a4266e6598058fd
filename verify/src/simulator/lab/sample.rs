//! The simulations of the default `cargo verify`.

use std::ops::RangeInclusive;

use super::{ALL, Test, swarm};

/// The tests of the default run, each with its fixed seeds. Most of the time goes to the swarm
/// tests, in which each seed is another cluster.
pub fn default_sample() -> Vec<(&'static Test, RangeInclusive<u64>)> {
    let seeds = |test: &Test| match test.name.starts_with("swarm::") && test.seeds > 1 {
        true => swarm::SEEDS,
        false => test.seeds,
    };
    ALL.iter().map(|test| (test, 1..=seeds(test))).collect()
}
