//! The lower bound of an election: the sends and receives that must follow each other, in one
//! thread.
//!
//! In each round, the candidate sends to just enough voters for a majority. The last of them
//! receives and replies, and the candidate receives that reply. All other calls could run on other
//! cores meanwhile, so they do not count. Nor does a wake-up, which a node that spins avoids.
//! [`threads`] and [`hand_offs`] add what the lower bound omits.

mod endpoint;
pub mod hand_offs;
pub mod threads;

use std::time::Duration;

use biglock::raft::majority;

use crate::election::{Election, FLOOR_TIMEOUT, Rejected};
use crate::support::nodes::Wire;
use crate::support::stopwatch::{Moment, SILENCE, now, pause};
use endpoint::{Endpoint, FloorMessage, Kind};

const CANDIDATE: usize = 0;

/// The endpoints of a majority. The caller's thread serves all of them.
pub struct MessageFloor {
    endpoints: Vec<Endpoint>,
    rounds: usize,
    /// The number of sends and receives so far.
    calls: u64,
    /// The real clock, or one that shows `calls`.
    clock: fn(u64) -> Moment,
}

impl MessageFloor {
    /// Opens the endpoints for a cluster of this size.
    pub fn start(wire: Wire, nodes: usize, pre_vote: bool) -> MessageFloor {
        let endpoints = Endpoint::all(wire, majority(nodes));
        endpoints.iter().for_each(Endpoint::never_block);
        MessageFloor {
            endpoints,
            rounds: 1 + usize::from(pre_vote),
            calls: 0,
            clock: |_| now(),
        }
    }

    /// For tests: each send and receive takes one nanosecond, and nothing else takes time.
    pub fn counting_calls(mut self) -> MessageFloor {
        self.clock = Moment;
        self
    }

    /// Measures the lower bound of one election; then pauses for [`SILENCE`].
    ///
    /// # Errors
    /// If a message was lost. This value can't be used any more then.
    pub fn elect(&mut self) -> Result<Election, Rejected> {
        // Fills the caches, so that the result does not depend on what ran before.
        self.round_trip()?;
        let leader = (0..self.rounds)
            .map(|_| self.round_trip())
            .sum::<Result<Duration, _>>()?;
        let majority = leader + self.exchange(Kind::Announcement)?;
        pause(SILENCE);
        Ok(Election { leader, majority })
    }

    /// Measures the lower bound of a request and the replies of a majority, without a pause.
    ///
    /// # Errors
    /// As [`elect`](MessageFloor::elect).
    pub fn round_trip(&mut self) -> Result<Duration, Rejected> {
        self.exchange(Kind::Request)
    }

    /// The time until the last voter has an announcement, or its reply to a request has arrived.
    fn exchange(&mut self, kind: Kind) -> Result<Duration, Rejected> {
        let last = self.endpoints.len() - 1;
        let begin = (self.clock)(self.calls);
        for voter in 1..=last {
            self.send(CANDIDATE, voter, kind);
        }
        self.receive(last, kind)?;
        if kind == Kind::Request {
            self.send(last, CANDIDATE, Kind::Reply);
            self.receive(CANDIDATE, Kind::Reply)?;
        }
        let took = (self.clock)(self.calls).since(begin);
        (1..last).try_for_each(|voter| self.receive(voter, kind))?;
        Ok(took)
    }

    fn send(&mut self, from: usize, to: usize, kind: Kind) {
        self.calls += 1;
        let number = self.calls;
        self.endpoints[from].send(to, FloorMessage { from, number, kind });
    }

    /// Polls, because some systems deliver on loopback only after the send has returned.
    fn receive(&mut self, at: usize, kind: Kind) -> Result<(), Rejected> {
        self.calls += 1;
        let mut first_miss = None;
        while self.endpoints[at]
            .receive()
            .is_none_or(|message| message.kind != kind)
        {
            if now().since(*first_miss.get_or_insert_with(now)) > FLOOR_TIMEOUT {
                return Err(Rejected("the floor lost a message".into()));
            }
        }
        Ok(())
    }
}
