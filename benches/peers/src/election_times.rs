//! Measures the election latency of raft-rs and Biglock over UDP, alternating between them.

use std::path::Path;
use std::time::Duration;

use biglock_benches::election::cluster::{Cluster, Setup};
use biglock_benches::election::{MAX_REJECTED, Rejected};
use biglock_benches::support::results::add;
use biglock_benches::support::stopwatch::now;

use crate::raft_rs::elections::Elections;

/// The time limit for measuring one table row. Sampling stops after it, so a slow disk results in
/// fewer samples instead of a very long run.
const ROW_LIMIT: Duration = Duration::from_secs(60);

/// A closure that runs one election on one of the compared implementations. It returns the time
/// until a majority knows the leader, or the reason why the election was invalid.
type Contestant<'a> = &'a mut dyn FnMut() -> Result<Duration, Rejected>;

/// Measures up to `elections` elections of each library. Returns every latency in nanoseconds, and
/// the number of invalid elections. In both arrays, raft-rs comes first and Biglock second.
pub(crate) fn latencies(
    setup: Setup,
    elections: usize,
    scratch: &Path,
) -> Result<([Vec<u64>; 2], [usize; 2]), Rejected> {
    let mut raft_rs = Elections::start(setup, scratch);
    let mut biglock = Cluster::start(setup, scratch);
    let contestants: [Contestant<'_>; 2] = [
        &mut || raft_rs.elect().ok_or_else(campaigned_again),
        &mut || {
            // After an invalid election, Biglock's cluster cannot be used any more.
            let election = biglock
                .elect()
                .inspect_err(|_| biglock = Cluster::start(setup, scratch));
            Ok(election?.majority)
        },
    ];
    in_turns(contestants, elections, ROW_LIMIT)
}

fn campaigned_again() -> Rejected {
    Rejected("raft-rs had to campaign again".into())
}

/// Samples the election latency of each contestant. In one *turn*, every contestant runs one
/// election. If any of those elections is invalid, the whole turn is discarded. Sampling stops
/// after `turns` valid turns, or once `limit` has elapsed.
///
/// Returns each contestant's latencies in nanoseconds, and its number of invalid elections.
///
/// Fails if invalid elections outnumber valid turns by `MAX_REJECTED`, or if no turn was valid
/// within `limit`.
fn in_turns<const N: usize>(
    contestants: [Contestant<'_>; N],
    turns: usize,
    limit: Duration,
) -> Result<([Vec<u64>; N], [usize; N]), Rejected> {
    let (mut samples, mut rejected) = ([const { Vec::new() }; N], [0; N]);
    let mut order = Vec::from_iter(0..N);
    let (mut random, begin) = (fastrand::Rng::with_seed(1), now());
    loop {
        // Randomise the order to avoid bias, because each election affects the next through the CPU
        // caches and the scheduler.
        random.shuffle(&mut order);
        let mut turn = [const { Ok(Duration::ZERO) }; N];
        for &index in &order {
            turn[index] = contestants[index]().inspect_err(|_| rejected[index] += 1);
        }
        let (is_late, valid) = (now().since(begin) >= limit, samples[0].len());
        let are_most_invalid = rejected.iter().sum::<usize>() >= valid + MAX_REJECTED;
        match turn.into_iter().collect::<Result<Vec<_>, _>>() {
            Ok(times) => (0..N).for_each(|index| add(&mut samples[index], times[index])),
            Err(why) if are_most_invalid || (is_late && valid == 0) => return Err(why),
            Err(_) => {}
        }
        if is_late || samples[0].len() >= turns {
            return Ok((samples, rejected));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sampling_terminates_and_counts_invalid_elections() {
        for (invalid, limit, expected) in [
            (3, Duration::MAX, Some(([5, 5], [0, 3]))),
            (0, Duration::ZERO, Some(([1, 1], [0, 0]))),
            (1, Duration::ZERO, None),
            (usize::MAX, Duration::MAX, None),
        ] {
            let mut failures = (0..invalid).map(|_| Err(campaigned_again()));
            let contestants: [Contestant<'_>; 2] = [&mut || Ok(Duration::ZERO), &mut || {
                failures.next().unwrap_or(Ok(Duration::ZERO))
            }];
            let row = in_turns(contestants, 5, limit).ok();
            let counts = row.map(|(times, rejected)| (times.map(|times| times.len()), rejected));
            assert_eq!(counts, expected);
        }
    }
}
