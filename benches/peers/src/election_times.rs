//! Elections over UDP: Biglock, raft-rs and both floors in turn.

use std::path::Path;

use biglock_benches::election::cluster::{Cluster, Setup};
use biglock_benches::election::floor::MessageFloor;
use biglock_benches::election::floor::hand_offs::HandOffFloor;
use biglock_benches::support::nodes::{Store, Wire};
use biglock_benches::support::results::add;
use biglock_benches::support::statistics::{Turns, median};

use crate::raft_rs::elections::Elections;

/// More invalid elections than this point to a bug.
const MAX_REJECTED: usize = 100;

/// The median times until a majority knows the leader, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct ElectionTimes {
    /// The same messages between bare sockets, without a write.
    pub floor: f64,
    /// The same with Biglock's hand-offs between threads.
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
        let setup = Setup {
            nodes,
            pre_vote,
            wire: Wire::Udp,
            store,
        };
        let mut floor = MessageFloor::start(Wire::Udp, nodes, pre_vote);
        let hand_offs = HandOffFloor::start(nodes, pre_vote);
        let mut raft_rs = Elections::start(setup, scratch);
        let mut biglock = Cluster::start(setup, scratch);
        let mut samples: [Vec<u64>; 4] = Default::default();
        let mut random = fastrand::Rng::with_seed(1);
        let (mut order, mut rejected) = ([0, 1, 2, 3], 0);
        while samples[0].len() < elections {
            // Each election leaves caches and scheduler in a state that affects the next one.
            random.shuffle(&mut order);
            let mut turn = [None; 4];
            for kind in order {
                turn[kind] = match kind {
                    0 => Some(floor.elect().expect("no message is lost").majority),
                    1 => Some(hand_offs.elect().expect("no message is lost").majority),
                    2 => raft_rs.elect(),
                    _ => match biglock.elect() {
                        Ok(election) => Some(election.majority),
                        Err(why) => {
                            rejected += 1;
                            assert!(rejected < MAX_REJECTED, "{why}");
                            biglock = Cluster::start(setup, scratch);
                            None
                        }
                    },
                };
            }
            if turn.iter().all(Option::is_some) {
                for (samples, time) in samples.iter_mut().zip(turn.into_iter().flatten()) {
                    add(samples, time);
                }
            }
        }
        let [floor, hand_offs, raft_rs, biglock] = samples;
        ElectionTimes {
            floor: median(&floor).expect("a turn"),
            hand_offs: median(&hand_offs).expect("a turn"),
            turns: Turns::of_times(&biglock, &raft_rs).expect("a turn"),
        }
    }
}
