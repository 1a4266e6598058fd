//! Measures all messages of an election over plain sockets or channels, with a thread per node.
//!
//! The candidate sends a request to all voters and waits for a majority of replies (twice with
//! pre-vote). It then announces that it has won. Each thread sleeps until its message arrives, so
//! the result depends on which cores the scheduler chooses, and is not a lower bound.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use biglock::raft::majority;

use super::endpoint::{BaselineMessage, Endpoint, Kind};
use crate::election::{Election, Rejected};
use crate::support::nodes::Wire;
use crate::support::processes::spawn;
use crate::support::stopwatch::{Moment, SILENCE, now, pause};

/// A dummy cluster with a thread for each voter. The calling thread acts as the candidate.
pub struct ThreadPerNode {
    candidate: Endpoint,
    reached: Arrivals,
    threads: Vec<JoinHandle<()>>,
    rounds: usize,
    number: u64,
    /// The number of replies that the candidate has not received yet.
    unanswered: usize,
}

impl ThreadPerNode {
    /// Starts the endpoints of a cluster of this size.
    pub fn start(wire: Wire, nodes: usize, pre_vote: bool) -> ThreadPerNode {
        let mut endpoints = Endpoint::all(wire, nodes).into_iter();
        let candidate = endpoints.next().expect("at least one");
        let (reached, threads) = start_voters(endpoints);
        ThreadPerNode {
            candidate,
            reached,
            threads,
            rounds: 1 + usize::from(pre_vote),
            number: 0,
            unanswered: 0,
        }
    }

    /// Exchanges the messages of one election; then pauses for [`SILENCE`].
    ///
    /// # Errors
    /// If a message was lost. Do not use `self` again after an error.
    pub fn elect(&mut self) -> Result<Election, Rejected> {
        let begin = now();
        for _ in 0..self.rounds {
            self.ask_majority()?;
        }
        let leader = now();
        self.broadcast(Kind::Announcement);

        while self.unanswered > 0 {
            self.receive()?;
        }
        pause(SILENCE);
        Ok(Election {
            leader: leader.since(begin),
            majority: self.reached.majority().since(begin),
        })
    }

    /// How many votes the candidate needs for a majority, besides its own.
    fn needed(&self) -> usize {
        majority(self.threads.len() + 1) - 1
    }

    fn ask_majority(&mut self) -> Result<(), Rejected> {
        self.broadcast(Kind::Request);
        let mut replies = 0;
        while replies < self.needed() {
            // Count only replies to the current request. A round ends as soon as a majority has
            // replied, so the remaining replies to an earlier request can still arrive now.
            replies += usize::from(self.receive()? == self.number);
        }
        Ok(())
    }

    fn broadcast(&mut self, kind: Kind) {
        self.number += 1;
        self.unanswered += self.threads.len();
        let (from, number) = (0, self.number);
        for to in 1..=self.threads.len() {
            self.candidate
                .send(to, BaselineMessage { from, number, kind });
        }
    }

    /// Waits for the next reply, and returns the sequence number of the request that it answers.
    fn receive(&mut self) -> Result<u64, Rejected> {
        let lost = || Rejected("the floor lost a message".into());
        let reply = self.candidate.receive().ok_or_else(lost)?;
        self.unanswered -= 1;
        Ok(reply.number)
    }
}

/// The time at which each voter received the latest announcement of a new leader.
pub(super) struct Arrivals(Vec<Arc<AtomicU64>>);

impl Arrivals {
    /// The time at which a majority, including the candidate, knew the new leader.
    pub(super) fn majority(&self) -> Moment {
        let at = |at: &Arc<AtomicU64>| Moment(at.load(Ordering::Acquire));
        let mut reached: Vec<Moment> = self.0.iter().map(at).collect();
        reached.sort_unstable();
        reached[majority(reached.len() + 1) - 2]
    }
}

/// Starts one thread per voter. Each thread replies to the candidate's messages.
pub(super) fn start_voters(
    endpoints: impl Iterator<Item = Endpoint>,
) -> (Arrivals, Vec<JoinHandle<()>>) {
    let start = |(me, end)| {
        let reached = Arc::new(AtomicU64::new(0));
        let shared = reached.clone();
        (reached, spawn("floor", move || reply(&end, me, &shared)))
    };
    let (reached, threads) = (1..).zip(endpoints).map(start).unzip();
    (Arrivals(reached), threads)
}

fn reply(end: &Endpoint, me: usize, reached: &AtomicU64) {
    loop {
        // With the channel transport, receiving times out if no election runs for a while. That is
        // harmless, so keep waiting.
        let Some(message) = end.receive() else {
            continue;
        };
        match message.kind {
            Kind::Request | Kind::Reply => {}
            Kind::Announcement => reached.store(now().0, Ordering::Release),
            Kind::Stop => return,
        }
        let reply = BaselineMessage {
            from: me,
            number: message.number,
            kind: Kind::Reply,
        };
        end.send(message.from, reply);
    }
}

impl Drop for ThreadPerNode {
    fn drop(&mut self) {
        self.broadcast(Kind::Stop);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
