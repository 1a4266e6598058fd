//! Measures a lower bound (the *floor*) for election latency. A single thread performs only the
//! sends and receives that are on an election's critical path.
//!
//! In each round, the candidate sends to just enough voters for a majority. The last of these
//! voters receives the request and replies, and the candidate receives the reply. All other sends
//! and receives could run in parallel on other cores, so they are not timed. Thread wake-ups are
//! left out too, because a node can avoid them by spinning. The modules [`threads`] and
//! [`hand_offs`] do include the other messages and the wake-ups.

mod endpoint;
pub mod hand_offs;
pub mod threads;

use std::time::Duration;

use biglock::raft::majority;

use crate::election::{BASELINE_TIMEOUT, Election, Rejected};
use crate::support::nodes::Wire;
use crate::support::stopwatch::{Moment, SILENCE, now, pause};
use endpoint::{BaselineMessage, Endpoint, Kind};

const CANDIDATE: usize = 0;

/// Measures a lower bound for election latency by exchanging dummy messages. Only a majority of the
/// nodes take part. Each is just a socket or channel, operated by the calling thread.
pub struct MessageBaseline {
    endpoints: Vec<Endpoint>,
    rounds: usize,
    /// The number of sends and receives so far.
    calls: u64,
    /// The clock, which is called with `calls`. Normally it ignores that argument and returns the
    /// real time. In tests it returns `calls` as the time, so that results are deterministic.
    clock: fn(u64) -> Moment,
}

impl MessageBaseline {
    /// Opens the endpoints for a cluster of this size.
    pub fn start(wire: Wire, nodes: usize, pre_vote: bool) -> MessageBaseline {
        let endpoints = Endpoint::all(wire, majority(nodes));
        endpoints.iter().for_each(Endpoint::never_block);
        MessageBaseline {
            endpoints,
            rounds: 1 + usize::from(pre_vote),
            calls: 0,
            clock: |_| now(),
        }
    }

    /// For tests: each send and receive takes one nanosecond, and nothing else takes time.
    pub fn counting_calls(mut self) -> MessageBaseline {
        self.clock = Moment;
        self
    }

    /// Measures the lower bound of one election; then pauses for [`SILENCE`].
    ///
    /// # Errors
    /// If a message was lost. Do not use `self` again after an error.
    pub fn elect(&mut self) -> Result<Election, Rejected> {
        // Warm up the caches, so that the result does not depend on what ran before.
        self.round_trip()?;
        let leader = (0..self.rounds)
            .map(|_| self.round_trip())
            .sum::<Result<Duration, _>>()?;
        let majority = leader + self.exchange(Kind::Announcement)?;
        pause(SILENCE);
        Ok(Election { leader, majority })
    }

    /// Measures the lower bound of one round trip to a majority. Unlike `elect`, it does not pause
    /// afterwards.
    ///
    /// # Errors
    /// As [`elect`](MessageBaseline::elect).
    pub fn round_trip(&mut self) -> Result<Duration, Rejected> {
        self.exchange(Kind::Request)
    }

    /// Sends a message to each voter, and returns the time until the last voter has received it.
    /// For a `Kind::Request`, the time also includes that voter's reply to the candidate.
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
        self.endpoints[from].send(to, BaselineMessage { from, number, kind });
    }

    /// Receives a message of the given kind at the endpoint with index `at`. Polls until the
    /// message arrives, because some systems deliver a loopback datagram only after the send call
    /// has returned.
    fn receive(&mut self, at: usize, kind: Kind) -> Result<(), Rejected> {
        self.calls += 1;
        let mut first_miss = None;
        while self.endpoints[at]
            .receive()
            .is_none_or(|message| message.kind != kind)
        {
            if now().since(*first_miss.get_or_insert_with(now)) > BASELINE_TIMEOUT {
                return Err(Rejected("the floor lost a message".into()));
            }
        }
        Ok(())
    }
}
