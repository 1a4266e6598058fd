//! A simulated network that drops, delays, duplicates and reorders the messages of nodes and
//! clients.

mod narrow;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use biglock::raft::Body;
use biglock::{Entry, Message, NodeId, Time};
use fastrand::Rng;

use super::between;
pub use narrow::NarrowLink;

/// The behaviour of a link.
#[derive(Clone, Debug, PartialEq)]
pub struct LinkFaults {
    /// The delay of each message.
    pub delay: Range<Duration>,
    /// The fraction of requests that are dropped.
    pub lost_requests: f64,
    /// The fraction of replies that are dropped.
    pub lost_replies: f64,
    /// The fraction of messages that are duplicated. The duplicate has its own delay.
    pub repeated: f64,
    /// The fraction of replies that arrive late.
    pub late_replies: f64,
    /// The additional delay of late replies.
    pub late: Range<Duration>,
    /// Whether messages on the same link may be reordered.
    pub reorders: bool,
}

const MILLI: Duration = Duration::from_millis(1);

impl LinkFaults {
    /// No losses, short delays, and messages in order.
    pub fn fair() -> LinkFaults {
        LinkFaults {
            delay: Duration::from_micros(100)..Duration::from_micros(400),
            lost_requests: 0.0,
            lost_replies: 0.0,
            repeated: 0.0,
            late_replies: 0.0,
            late: Duration::ZERO..MILLI,
            reorders: false,
        }
    }

    /// The "unreliable" network of the MIT 6.824 labs. It delays messages by 0 to 26 ms, and drops
    /// 10 % of requests and 10 % of replies.
    pub fn unreliable() -> LinkFaults {
        LinkFaults {
            delay: Duration::ZERO..26 * MILLI,
            lost_requests: 0.1,
            lost_replies: 0.1,
            reorders: true,
            ..LinkFaults::fair()
        }
    }

    /// The unreliable network plus the "long reordering" of the MIT 6.824 labs: two thirds of the
    /// replies are delayed by another 200 to 2,200 ms.
    pub fn long_reordering() -> LinkFaults {
        LinkFaults {
            late_replies: 2.0 / 3.0,
            late: 200 * MILLI..2200 * MILLI,
            ..LinkFaults::unreliable()
        }
    }

    /// The arrival times of a message sent at `now`: none if it is dropped, two if it is
    /// duplicated.
    fn arrivals(&self, random: &mut Rng, now: Time, reply: bool) -> Vec<Time> {
        let lost = if reply {
            self.lost_replies
        } else {
            self.lost_requests
        };
        let mut arrivals = Vec::with_capacity(1);
        if random.f64() >= lost {
            arrivals.push(self.arrival(random, now, reply));
        }
        if self.repeated > 0.0 && random.f64() < self.repeated {
            arrivals.push(self.arrival(random, now, reply));
        }
        arrivals
    }

    fn arrival(&self, random: &mut Rng, now: Time, reply: bool) -> Time {
        let arrival = now + between(random, &self.delay);
        if reply && self.late_replies > 0.0 && random.f64() < self.late_replies {
            arrival + between(random, &self.late)
        } else {
            arrival
        }
    }
}

/// The number and size of messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// The number of requests, which corresponds to the RPC count in the MIT 6.824 labs.
    pub requests: u64,
    /// All messages.
    pub messages: u64,
    /// Messages that carry a snapshot chunk.
    pub snapshots: u64,
    /// The size of all messages in bytes, with an estimate for headers.
    pub bytes: u64,
}

/// The network between the nodes, and between nodes and clients.
#[derive(Debug)]
pub struct Network {
    /// The default behaviour of links between nodes.
    pub weather: LinkFaults,
    /// Overrides for individual links, keyed by `(from, to)`.
    pub local_weather: BTreeMap<(NodeId, NodeId), LinkFaults>,
    /// Links with limited bandwidth and a queue, keyed by `(from, to)`.
    pub narrow: BTreeMap<(NodeId, NodeId), NarrowLink>,
    /// The behaviour of links between clients and nodes.
    pub to_clients: LinkFaults,
    /// The links that are cut, as `(from, to)`.
    pub(super) cut: BTreeSet<(NodeId, NodeId)>,
    /// The latest arrival time so far on each link that preserves order. A new message must not
    /// arrive before it.
    latest: BTreeMap<(NodeId, NodeId), Time>,
    traffic: Traffic,
}

impl Network {
    /// Creates a network in which every link is connected.
    pub fn new(weather: LinkFaults) -> Network {
        Network {
            to_clients: weather.clone(),
            weather,
            local_weather: BTreeMap::new(),
            narrow: BTreeMap::new(),
            cut: BTreeSet::new(),
            latest: BTreeMap::new(),
            traffic: Traffic::default(),
        }
    }

    /// The number and size of the messages sent so far.
    pub fn traffic(&self) -> Traffic {
        self.traffic
    }

    /// Cuts the link in this direction. The other direction is not affected.
    pub fn cut(&mut self, from: NodeId, to: NodeId) {
        self.cut.insert((from, to));
    }

    /// Repairs the link in this direction.
    pub fn mend(&mut self, from: NodeId, to: NodeId) {
        self.cut.remove(&(from, to));
    }

    /// Repairs all links.
    pub fn mend_all(&mut self) {
        self.cut.clear();
    }

    /// Whether the link from `from` to `to` is connected. It may still drop messages at random.
    pub fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        !self.cut.contains(&(from, to))
    }

    /// Sends a message between nodes. Returns its arrival times: none if it is dropped, two if it
    /// is duplicated.
    pub(super) fn carry(&mut self, random: &mut Rng, now: Time, message: &Message) -> Vec<Time> {
        let body = message.body.inner();
        let reply = is_reply(body);
        self.traffic.messages += 1;
        self.traffic.requests += u64::from(!reply);
        let snapshot = matches!(body, Body::InstallSnapshot { .. });
        self.traffic.snapshots += u64::from(snapshot);
        self.traffic.bytes += size(body) as u64;
        let link = (message.from, message.to);
        if self.cut.contains(&link) {
            return Vec::new();
        }
        let narrow = self.narrow.get_mut(&link);
        let Some(now) = narrow.map_or(Some(now), |link| link.enqueue(now, size(body) as u64))
        else {
            return Vec::new();
        };
        let weather = self.local_weather.get(&link).unwrap_or(&self.weather);
        let mut arrivals = weather.arrivals(random, now, reply);
        if !weather.reorders {
            let latest = self.latest.entry(link).or_default();
            for arrival in &mut arrivals {
                *arrival = (*arrival).max(*latest);
                *latest = *arrival;
            }
        }
        arrivals
    }

    /// Returns the arrival times of a message between a client and a node, in either direction.
    pub(super) fn carry_to_client(&self, random: &mut Rng, now: Time, reply: bool) -> Vec<Time> {
        self.to_clients.arrivals(random, now, reply)
    }
}

pub(super) fn is_reply(body: &Body) -> bool {
    match body {
        Body::PreVote { .. }
        | Body::RequestVote { .. }
        | Body::AppendEntries { .. }
        | Body::InstallSnapshot { .. }
        | Body::TimeoutNow
        | Body::ReadIndex { .. }
        | Body::Addressed { .. } => false,
        Body::PreVoteReply { .. }
        | Body::VoteReply { .. }
        | Body::AppendReply { .. }
        | Body::SnapshotReply { .. }
        | Body::ReadIndexReply { .. }
        | Body::Introduction(_) => true,
    }
}

fn size(body: &Body) -> usize {
    const HEADER: usize = 64;
    match body {
        Body::AppendEntries { entries, .. } => {
            HEADER + entries.iter().map(Entry::size).sum::<usize>()
        }
        Body::InstallSnapshot { chunk, .. } => HEADER + chunk.bytes.len(),
        _ => HEADER,
    }
}
