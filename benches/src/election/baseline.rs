//! Measures a lower bound (the *floor*) for election latency. A single thread performs only the
//! sends and receives that are on an election's critical path.
//!
//! In each round, the candidate sends to just enough voters for a majority. The last of these
//! voters receives the request and replies, and the candidate receives the reply. All other sends
//! and receives could run in parallel on other cores, so they are not timed. Thread wake-ups are
//! left out too, because a node can avoid them by spinning.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use biglock::raft::majority;

use crate::election::{BASELINE_TIMEOUT, Rejected};
use crate::support::stopwatch::{Moment, SILENCE, now, pause};

/// The size of a dummy datagram in bytes. It is at least as large as a real RequestVote over UDP.
const DATAGRAM: usize = 48;

const CANDIDATE: usize = 0;

/// The kind of a dummy message, which is the content of its datagram.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Request,
    Announcement,
    Reply,
}

/// Measures a lower bound for election latency by exchanging dummy messages. Only a majority of the
/// nodes take part. Each is just a socket, operated by the calling thread.
pub struct MessageBaseline {
    endpoints: Vec<(UdpSocket, SocketAddr)>,
    rounds: usize,
    /// The number of sends and receives so far.
    calls: u64,
    /// The clock, which is called with `calls`. Normally it ignores that argument and returns the
    /// real time. In tests it returns `calls` as the time, so that results are deterministic.
    clock: fn(u64) -> Moment,
}

impl MessageBaseline {
    /// Opens the sockets for a cluster of this size.
    pub fn start(nodes: usize, pre_vote: bool) -> MessageBaseline {
        let endpoint = |_| {
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a socket");
            socket.set_nonblocking(true).expect("an open socket");
            let address = socket.local_addr().expect("an address");
            (socket, address)
        };
        MessageBaseline {
            endpoints: (0..majority(nodes)).map(endpoint).collect(),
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

    /// Measures the lower bound of one election, until a majority knows the leader. Then pauses for
    /// [`SILENCE`].
    ///
    /// # Errors
    /// If a message was lost. Do not use `self` again after an error.
    pub fn elect(&mut self) -> Result<Duration, Rejected> {
        // Warm up the caches, so that the result does not depend on what ran before.
        self.round_trip()?;
        let leader = (0..self.rounds)
            .map(|_| self.round_trip())
            .sum::<Result<Duration, _>>()?;
        let majority = leader + self.exchange(Kind::Announcement)?;
        pause(SILENCE);
        Ok(majority)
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
        // A lost message shows up as a timeout in `receive`.
        let _ = self.endpoints[from]
            .0
            .send_to(&[kind as u8; DATAGRAM], self.endpoints[to].1);
    }

    /// Receives a message of the given kind at the endpoint with index `at`. Polls until the
    /// message arrives, because some systems deliver a loopback datagram only after the send call
    /// has returned.
    fn receive(&mut self, at: usize, kind: Kind) -> Result<(), Rejected> {
        self.calls += 1;
        let (mut first_miss, mut datagram) = (None, [0; DATAGRAM]);
        while self.endpoints[at].0.recv_from(&mut datagram).is_err() || datagram[0] != kind as u8 {
            if now().since(*first_miss.get_or_insert_with(now)) > BASELINE_TIMEOUT {
                return Err(Rejected("the floor lost a message".into()));
            }
        }
        Ok(())
    }
}
