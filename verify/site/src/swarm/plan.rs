//! The settings, the load and the kinds of fault that a seed selects. Each seed omits some, so that
//! the others have more effect.

use std::time::Duration;

use fastrand::Rng;

use super::faults::Kind;

pub(super) const MIB: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) initial_size: u64,
    pub(super) has_keys: bool,
    pub(super) has_leases: bool,
    pub(super) max_datagram: usize,
    pub(super) snapshot_after_bytes: usize,
    pub(super) trailing_entries: u64,
    /// The size of each node's disk, if the load can fill it.
    pub(super) disk: Option<usize>,
    /// The shortest time that a datagram takes. It can take half as long again.
    pub(super) latency: Duration,
    /// How slow a node can be, as a percentage of the longest delays of its threads.
    pub(super) slowness: u32,
    pub(super) clients: usize,
    pub(super) callers: usize,
    pub(super) watches: usize,
    /// The share of calls that are large, dropped, detached, or set a timer.
    pub(super) large: f64,
    pub(super) dropped: f64,
    pub(super) detached: f64,
    pub(super) timers: f64,
    /// Whether a client once starts commands whose replies exceed what a node stores for sessions.
    pub(super) has_burst: bool,
    pub(super) faults: Vec<Kind>,
    /// How long faults begin, and the longest time between two of them.
    pub(super) duration: Duration,
    pub(super) max_gap: Duration,
}

pub(super) fn pick<T: Copy>(random: &mut Rng, options: &[T]) -> T {
    options[random.usize(..options.len())]
}

/// A random duration below `limit`.
pub(super) fn below(random: &mut Rng, limit: Duration) -> Duration {
    limit.mul_f64(random.f64())
}

impl Plan {
    pub(super) fn new(random: &mut Rng) -> Plan {
        let disk = random.bool().then(|| random.usize(8 * MIB..12 * MIB));
        let has_burst = disk.is_none() && random.u8(..8) == 0;
        let mut plan = Plan {
            initial_size: pick(random, &[1, 3, 3, 3, 3, 5]),
            has_keys: random.u8(..4) > 0,
            has_leases: random.u8(..4) == 0,
            max_datagram: pick(random, &[1200, 8900, 60_000]),
            snapshot_after_bytes: pick(random, &[MIB / 16, MIB, 64 * MIB]),
            trailing_entries: pick(random, &[0, 16, 1024]),
            disk,
            latency: Duration::from_micros(pick(random, &[100, 1000, 10_000])),
            slowness: pick(random, &[0, 10, 100]),
            clients: random.usize(1..=3),
            callers: pick(random, &[2, 8, 32]),
            watches: pick(random, &[0, 2, 6]),
            large: pick(random, &[0.0, 0.02, 0.1]),
            dropped: pick(random, &[0.0, 0.02, 0.2]),
            detached: pick(random, &[0.0, 0.1]),
            timers: pick(random, &[0.0, 0.05]),
            has_burst,
            faults: Vec::from_iter(Kind::ALL.into_iter().filter(|_| random.bool())),
            duration: Duration::from_secs(random.u64(4..=16)),
            max_gap: Duration::from_millis(pick(random, &[500, 1500, 4000])),
        };
        if disk.is_some() {
            plan.large = pick(random, &[0.1, 0.3]);
        }
        if has_burst {
            // A client that has seen large replies would send fewer commands at once.
            plan.large = 0.0;
            // Small datagrams, and snapshots of the stored replies, would only take CPU time.
            (plan.max_datagram, plan.snapshot_after_bytes) = (60_000, 64 * MIB);
        }
        plan
    }
}
