//! Selects the simulated tests and seeds that a plain `cargo verify` runs.

use std::ops::RangeInclusive;

use super::{ALL, Test, swarm};

/// The number of seeds to run, by prefix of the test name. Unlisted tests get one seed.
const SEEDS: &[(&str, u64)] = &[
    ("swarm::any_faults", swarm::SEEDS),
    ("swarm::leases", swarm::SEEDS),
    ("swarm::snapshots", swarm::SEEDS),
    ("swarm::replacements", swarm::SEEDS),
    ("swarm::states_on_disk", swarm::SEEDS),
    ("swarm::two_clusters", 20),
    ("swarm::growth", 80),
    ("swarm::a_faulty_minority", 50),
    ("swarm::real_disks", 200),
    ("swarm::diverged_logs", swarm::SEEDS),
    ("swarm::wrong_starts", 40),
    ("swarm::old_images", 30),
    ("swarm::service_versions", 20),
    ("swarm::safety_holds_under_random_schedules", 10),
    ("holes::the_leaders_disk_stalls", 3),
    ("holes::snapshots_in_many_chunks", 3),
    // Skipped, because the swarm tests above cover the same behaviour in less time.
    ("swarm::goals_are_reached", 0),
    ("kv::", 0),
    ("lab_2c::", 0),
    // Skipped, because each simulates gigabytes of writes. `cargo test` runs them instead.
    ("slow_leader::", 0),
];

/// The tests of the default run, each with its fixed seeds. Most of the time goes to the swarm
/// tests, in which each seed generates a different cluster configuration.
pub fn default_sample() -> Vec<(&'static Test, RangeInclusive<u64>)> {
    let sample = ALL.iter().map(|test| {
        let listed = SEEDS.iter().find(|(start, _)| test.name.starts_with(start));
        (test, 1..=listed.map_or(1, |(_, seeds)| *seeds))
    });
    sample.filter(|(_, seeds)| !seeds.is_empty()).collect()
}
