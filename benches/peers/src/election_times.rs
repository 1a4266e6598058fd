//! Measures the election latency of several implementations over UDP, alternating between them.

use std::path::Path;
use std::time::Duration;

use biglock_benches::election::baseline::MessageBaseline;
use biglock_benches::election::baseline::hand_offs::HandOffBaseline;
use biglock_benches::election::cluster::{Cluster, Member, Setup};
use biglock_benches::election::{MAX_REJECTED, Rejected};
use biglock_benches::support::nodes::{Store, Wire};
use biglock_benches::support::results::add;
use biglock_benches::support::statistics::{Turns, median};
use biglock_benches::support::stopwatch::now;

use crate::biglock::{bare_socket, small};
use crate::raft_rs::elections::Elections;

/// The time limit for measuring one table row. Sampling stops after it, so a slow disk results in
/// fewer samples instead of a very long run.
const ROW_LIMIT: Duration = Duration::from_secs(60);

/// A closure that runs one election on one of the compared implementations. It returns the time
/// until a majority knows the leader, or the reason why the election was invalid.
type Contestant<'a> = &'a mut dyn FnMut() -> Result<Duration, Rejected>;

/// The median times until a majority knows the leader, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct ElectionTimes {
    /// The lower bound on election latency, which counts only messages and no disk write.
    pub floor: f64,
    /// The time to exchange an election's messages over bare sockets, without any Raft logic but
    /// with the same hand-offs between threads as in Biglock.
    pub hand_offs: f64,
    /// The latencies of Biglock (`measured`) and raft-rs (`reference`).
    pub turns: Turns,
    /// The numbers of elections that were discarded as invalid: `[raft-rs, Biglock]`.
    pub rejected: [usize; 2],
}

impl ElectionTimes {
    /// Measures Biglock, raft-rs and the two baselines (`floor` and `hand_offs`) in turn, taking up
    /// to `elections` samples of each.
    ///
    /// # Errors
    /// If too many elections are invalid.
    ///
    /// # Panics
    /// If a bare-socket baseline loses a datagram.
    pub fn measure(
        nodes: usize,
        pre_vote: bool,
        store: Store,
        elections: usize,
        scratch: &Path,
    ) -> Result<Self, Rejected> {
        let setup = over_udp(nodes, pre_vote, store);
        let mut floor = MessageBaseline::start(Wire::Udp, nodes, pre_vote);
        let hand_offs = HandOffBaseline::start(nodes, pre_vote);
        let mut raft_rs = Elections::start(setup, scratch);
        let contestants: [Contestant<'_>; 4] = [
            &mut || Ok(floor.elect().expect("no message is lost").majority),
            &mut || Ok(hand_offs.elect().expect("no message is lost").majority),
            &mut || raft_rs.elect().ok_or_else(campaigned_again),
            &mut renewed(|| Cluster::start(setup, scratch)),
        ];
        let (times, [_, _, rejected @ ..]) = in_turns(contestants, elections, ROW_LIMIT)?;
        let [floor, hand_offs, raft_rs, biglock] = times;
        Ok(ElectionTimes {
            floor: median(&floor).expect("a turn"),
            hand_offs: median(&hand_offs).expect("a turn"),
            turns: Turns::of_times(&biglock, &raft_rs).expect("a turn"),
            rejected,
        })
    }
}

/// Compares three variants of Biglock with raft-rs, to show what each layer adds to the latency of
/// an in-memory election with pre-vote. The variants are `SmallNode`, `Node` on a bare socket, and
/// `Node` on `UdpTransport`.
///
/// Also returns the numbers of invalid elections: `[raft-rs, all three variants together]`.
pub(crate) fn layers(
    nodes: usize,
    elections: usize,
    scratch: &Path,
) -> Result<([Turns; 3], [usize; 2]), Rejected> {
    let setup = over_udp(nodes, true, Store::Memory);
    let mut raft_rs = Elections::start(setup, scratch);
    let contestants: [Contestant<'_>; 4] = [
        &mut || raft_rs.elect().ok_or_else(campaigned_again),
        &mut renewed(|| small::cluster(setup)),
        &mut renewed(|| Cluster::over(bare_socket::transports(nodes), setup, scratch)),
        &mut renewed(|| Cluster::start(setup, scratch)),
    ];
    let ([raft_rs, layers @ ..], rejected) = in_turns(contestants, elections, ROW_LIMIT)?;
    let turns = layers.map(|times| Turns::of_times(&times, &raft_rs).expect("a turn"));
    Ok((turns, [rejected[0], rejected[1..].iter().sum()]))
}

/// Measures in-memory elections with pre-vote. Returns every latency in nanoseconds, and the number
/// of invalid elections. In both arrays, raft-rs comes first and Biglock second.
pub(crate) fn latencies(
    nodes: usize,
    elections: usize,
    scratch: &Path,
) -> Result<([Vec<u64>; 2], [usize; 2]), Rejected> {
    let setup = over_udp(nodes, true, Store::Memory);
    let mut raft_rs = Elections::start(setup, scratch);
    let contestants: [Contestant<'_>; 2] = [
        &mut || raft_rs.elect().ok_or_else(campaigned_again),
        &mut renewed(|| Cluster::start(setup, scratch)),
    ];
    in_turns(contestants, elections, ROW_LIMIT)
}

fn over_udp(nodes: usize, pre_vote: bool, store: Store) -> Setup {
    Setup {
        nodes,
        pre_vote,
        wire: Wire::Udp,
        store,
    }
}

/// Starts a cluster, and returns a closure that times one election on it. After an invalid
/// election, the closure replaces the cluster with a new one.
fn renewed<M: Member>(
    start: impl Fn() -> Cluster<M>,
) -> impl FnMut() -> Result<Duration, Rejected> {
    let mut cluster = start();
    move || {
        let election = cluster.elect().inspect_err(|_| cluster = start());
        Ok(election?.majority)
    }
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
