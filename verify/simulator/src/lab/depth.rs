//! Decides whether `cargo test` runs a lab test in full, or only a sample of its seeds and cases.

use biglock_doubles::sweep;

use super::{Test, giving_way, missed_members, run, timeout_ranges};
use crate::chosen_seeds::are_seeds_chosen;

/// Runs a fixed sample of a test's seeds or cases. If `BIGLOCK_FULL_TESTS=1`, `BIGLOCK_SEED` or
/// `BIGLOCK_SEEDS` is set, this is the same as [`run`].
pub fn run_at_chosen_depth(test: &Test) {
    if sweep::is_full() || are_seeds_chosen() {
        run(test);
    } else {
        run(&sampled(*test));
    }
}

fn sampled(mut test: Test) -> Test {
    // These tests keep all their seeds, because they are quick and use the seed to select cases.
    let keeps_seeds = test.name.starts_with("succession::") || test.name.starts_with("degraded::");
    if !keeps_seeds {
        test.seeds = test.seeds.div_ceil(25);
    }
    test.run = match test.name {
        "giving_way::every_combination_of_hung_parts" => giving_way::check_sample,
        name if name.starts_with("missed_members::") => missed_members::check_sample,
        "timeout_ranges::every_range_elects_a_leader" => timeout_ranges::check_sample,
        _ => test.run,
    };
    test
}
