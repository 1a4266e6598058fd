//! The simulations of the default `cargo verify`.

use std::ops::RangeInclusive;

use super::{ALL, Test};

/// The tests of the default run, each with its fixed seeds.
pub fn default_sample() -> Vec<(&'static Test, RangeInclusive<u64>)> {
    ALL.iter().map(|test| (test, 1..=test.seeds)).collect()
}
