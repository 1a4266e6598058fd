//! One cell of the table: its inputs, and its run.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;

use biglock::Time;
use biglock::raft::Raft;
use fastrand::Rng;

use crate::MILLISECOND;
use crate::links::Cluster;
use crate::testbed::REMOTE;
use crate::testbed::network::{Batches, FAST, Uplink};

/// The round trips in which the windows grow. Their commits do not count.
const WARM_UP: u32 = 20;

/// When the writers begin their next commands.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Arrival {
    /// All at once, when all have their replies.
    Together,
    /// Each within a millisecond of its reply.
    Promptly,
    /// Each within two round trips of its reply.
    Randomly,
}

/// A fault of the links of all nodes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    None,
    /// Of this many datagrams in a thousand.
    Loss(u32),
    Reordering(u32),
    /// 10 Mbit/s, which most loads exceed.
    Slow,
    /// The same with a queue of 10 ms, which overflows.
    ShortQueue,
    LostBatches,
    /// The round trip grows by a fifth after the warm-up, which looks like a queue.
    LongerRoute,
    /// The receive buffers that older versions of Linux permit.
    SmallBuffers,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Follower {
    Up,
    Down,
    /// One is down, and the other restarts again and again.
    Restarts,
}

#[derive(Clone, Copy, Debug)]
pub struct Cell {
    pub round_trip_ms: u32,
    pub writers: usize,
    pub bytes: usize,
    pub arrival: Arrival,
    pub fault: Fault,
    pub follower: Follower,
}

impl Cell {
    /// Whether nothing is lost or reordered, so that a short run shows the mean.
    pub fn is_steady(&self) -> bool {
        use Fault::*;
        matches!(self.fault, None | Slow | LongerRoute | SmallBuffers)
            && self.follower != Follower::Restarts
    }

    fn link(&self) -> Uplink {
        let mut link = FAST;
        (link.round_trip, link.batches) = (self.round_trip_ms * MILLISECOND, Batches::Whole);
        match self.fault {
            Fault::None | Fault::LongerRoute | Fault::SmallBuffers => {}
            Fault::Loss(share) => link.loss = f64::from(share) / 1000.0,
            Fault::Reordering(share) => link.reordering = f64::from(share) / 1000.0,
            Fault::Slow => link.megabits = 10.0,
            Fault::ShortQueue => (link.megabits, link.queue) = (10.0, 10 * MILLISECOND),
            Fault::LostBatches => link.batches = Batches::LostAbove(8),
        }
        if let Fault::Reordering(_) | Fault::Slow | Fault::ShortQueue = self.fault {
            link.batches = Batches::Split;
        }
        link
    }

    /// The mean time of a commit in round trips. `None` if the leader loses its term.
    pub fn run(&self) -> Option<f64> {
        let (link, mut random) = (self.link(), Rng::with_seed(1));
        // Keys take processor time, and only a restart depends on them.
        let has_keys = self.follower == Follower::Restarts;
        let mut cluster = Cluster::of(3, link, |config| {
            config.keys.take_if(|_| !has_keys);
            config.receive_buffer = (self.fault == Fault::SmallBuffers).then_some(416 << 10);
        });
        let round_trip = link.round_trip;
        cluster.bed.network.cut = (self.follower != Follower::Up).then_some(REMOTE[2]);
        let (begin, term) = (cluster.bed.now(), cluster.raft(0, Raft::term));
        let commands = match (self.is_steady(), self.writers * self.bytes) {
            (true, bytes) => (3_000_000 / bytes).clamp(5, 30),
            (false, bytes) => (15_000_000 / bytes).clamp(150, 500),
        };
        // When each idle writer begins; the index, writer and beginning of each open command.
        let mut idle = BTreeSet::from_iter((0..self.writers).map(|writer| (begin, writer)));
        let mut open = VecDeque::<(u64, usize, Time)>::new();
        let (mut times, mut restart) = (Vec::new(), begin + 50 * round_trip);
        while times.len() < commands * self.writers {
            let may_begin = self.arrival != Arrival::Together || open.is_empty();
            let next = idle.first().filter(|_| may_begin);
            let (next, now) = (next.map_or(Time::NEVER, |it| it.0), cluster.bed.now());
            if next <= now {
                let (later, last) = (idle.split_off(&(now, usize::MAX)), cluster.last_index(0));
                let writers = std::mem::replace(&mut idle, later);
                cluster.propose_all(writers.len(), self.bytes);
                open.extend(
                    (last + 1..)
                        .zip(writers)
                        .map(|(index, it)| (index, it.1, now)),
                );
                continue;
            }
            if self.follower == Follower::Restarts && restart <= now {
                cluster.start(1);
                restart = now
                    + round_trip
                        .max(20 * MILLISECOND)
                        .mul_f64(49.5 + random.f64());
            }
            if self.fault == Fault::LongerRoute && now >= begin + WARM_UP * round_trip {
                cluster.bed.network.link.round_trip = round_trip * 6 / 5;
            }
            let (before, until) = (cluster.raft(0, Raft::commit), next.min(now + round_trip));
            cluster.run(until, |cluster| cluster.raft(0, Raft::commit) > before);
            let (now, commit) = (cluster.bed.now(), cluster.raft(0, Raft::commit));
            if cluster.raft(0, |it| it.term() != term || it.heartbeat_due().is_none()) {
                return None;
            }
            while let Some(&(index, writer, since)) = open.front() {
                assert!(now.since(since).as_secs() < 60, "{self}: no commit");
                if index > commit {
                    break;
                }
                open.pop_front();
                if since >= begin + WARM_UP * round_trip {
                    times.push(now.since(since).div_duration_f64(round_trip));
                }
                let next = match self.arrival {
                    Arrival::Together => now,
                    Arrival::Promptly => now + MILLISECOND.mul_f64(random.f64()),
                    Arrival::Randomly => now + round_trip.mul_f64(2.0 * random.f64()),
                };
                idle.insert((next, writer));
            }
        }
        Some(times.iter().sum::<f64>() / times.len() as f64)
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}ms {}x{}",
            self.round_trip_ms, self.writers, self.bytes
        )?;
        write!(
            f,
            " {:?} {:?} {:?}",
            self.arrival, self.fault, self.follower
        )
    }
}
