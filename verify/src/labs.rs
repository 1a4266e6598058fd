//! All seeded tests: the simulator's lab suite, and the swarm of the whole product. The simulator
//! cannot list that one, because users link it without the UDP transport.

use std::ops::RangeInclusive;

use biglock_simulator::lab::{self, Test, with_locks};

/// The [swarm](biglock_site::swarm) of shared clients, transports, nodes and storages.
pub const UDP_SWARM: Test = Test {
    name: "udp_swarm::any_faults",
    run: |seed| drop(with_locks(biglock_site::swarm::run, seed)),
    seeds: 5,
};

/// Every test.
pub fn all() -> impl Iterator<Item = &'static Test> {
    lab::ALL.iter().chain([&UDP_SWARM])
}

/// Finds a test by name.
pub fn find(name: &str) -> Option<&'static Test> {
    all().find(|test| test.name == name)
}

/// The tests of a plain `cargo verify`, each with its seeds.
pub fn default_sample() -> impl Iterator<Item = (&'static Test, RangeInclusive<u64>)> {
    let own = (&UDP_SWARM, 1..=UDP_SWARM.seeds);
    lab::default_sample().into_iter().chain([own])
}
