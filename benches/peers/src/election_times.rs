//! Elections over UDP of several contestants in turn.

use std::path::Path;
use std::time::Duration;

use biglock_benches::election::cluster::{Cluster, Member, Setup};
use biglock_benches::election::floor::MessageFloor;
use biglock_benches::election::floor::hand_offs::HandOffFloor;
use biglock_benches::support::nodes::{Store, Wire};
use biglock_benches::support::results::add;
use biglock_benches::support::statistics::{Turns, median};

use crate::biglock::{bare_socket, small};
use crate::raft_rs::elections::Elections;

/// More invalid elections than this point to a bug.
const MAX_REJECTED: usize = 100;

/// Runs one election. Returns the time until a majority knows the leader, if it was valid.
type Contestant<'a> = &'a mut dyn FnMut() -> Option<Duration>;

/// The median times until a majority knows the leader, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct ElectionTimes {
    /// The floor, without a write.
    pub floor: f64,
    /// All messages between bare sockets, with Biglock's hand-offs between threads.
    pub hand_offs: f64,
    /// Biglock, with raft-rs as the reference.
    pub turns: Turns,
}

impl ElectionTimes {
    /// Runs this many turns, each with a valid election of each kind.
    ///
    /// # Panics
    /// If a message of a floor is lost, or too many elections are invalid.
    pub fn measure(
        nodes: usize,
        pre_vote: bool,
        store: Store,
        elections: usize,
        scratch: &Path,
    ) -> Self {
        let setup = over_udp(nodes, pre_vote, store);
        let mut floor = MessageFloor::start(Wire::Udp, nodes, pre_vote);
        let hand_offs = HandOffFloor::start(nodes, pre_vote);
        let mut raft_rs = Elections::start(setup, scratch);
        let contestants: [Contestant<'_>; 4] = [
            &mut || Some(floor.elect().expect("no message is lost").majority),
            &mut || Some(hand_offs.elect().expect("no message is lost").majority),
            &mut || raft_rs.elect(),
            &mut renewed(|| Cluster::start(setup, scratch)),
        ];
        let [floor, hand_offs, raft_rs, biglock] = in_turns(contestants, elections);
        ElectionTimes {
            floor: median(&floor).expect("a turn"),
            hand_offs: median(&hand_offs).expect("a turn"),
            turns: Turns::of_times(&biglock, &raft_rs).expect("a turn"),
        }
    }
}

/// Elections in memory, with pre-vote: of the small node, of `Node` on a bare socket, and of `Node`
/// on `UdpTransport`. The reference of each is raft-rs.
pub(crate) fn layers(nodes: usize, elections: usize, scratch: &Path) -> [Turns; 3] {
    let setup = over_udp(nodes, true, Store::Memory);
    let mut raft_rs = Elections::start(setup, scratch);
    let contestants: [Contestant<'_>; 4] = [
        &mut || raft_rs.elect(),
        &mut renewed(|| small::cluster(setup)),
        &mut renewed(|| Cluster::over(bare_socket::transports(nodes), setup, scratch)),
        &mut renewed(|| Cluster::start(setup, scratch)),
    ];
    let [raft_rs, layers @ ..] = in_turns(contestants, elections);
    layers.map(|times| Turns::of_times(&times, &raft_rs).expect("a turn"))
}

fn over_udp(nodes: usize, pre_vote: bool, store: Store) -> Setup {
    Setup {
        nodes,
        pre_vote,
        wire: Wire::Udp,
        store,
    }
}

/// The elections of a cluster, which a new one replaces after each invalid election.
fn renewed<M: Member>(start: impl Fn() -> Cluster<M>) -> impl FnMut() -> Option<Duration> {
    let (mut cluster, mut rejected) = (start(), 0);
    move || match cluster.elect() {
        Ok(election) => Some(election.majority),
        Err(why) => {
            rejected += 1;
            assert!(rejected < MAX_REJECTED, "{why}");
            cluster = start();
            None
        }
    }
}

/// The times of each contestant in this many turns whose elections were all valid.
fn in_turns<const N: usize>(contestants: [Contestant<'_>; N], turns: usize) -> [Vec<u64>; N] {
    let mut samples = [const { Vec::new() }; N];
    let mut order = Vec::from_iter(0..N);
    let mut random = fastrand::Rng::with_seed(1);
    while samples[0].len() < turns {
        // Each election leaves caches and scheduler in a state that affects the next one.
        random.shuffle(&mut order);
        let mut turn = [None; N];
        for &index in &order {
            turn[index] = contestants[index]();
        }
        if turn.iter().all(Option::is_some) {
            for (samples, time) in samples.iter_mut().zip(turn.into_iter().flatten()) {
                add(samples, time);
            }
        }
    }
    samples
}
