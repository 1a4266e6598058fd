//! Up to five hosts, and their links with a rate, a queue, a delay and faults.

use std::net::SocketAddr;
use std::time::Duration;

use biglock::{Clock, Time};
use biglock_doubles::network::{Link, VirtualNetwork};
use biglock_site::host::Parcel;
use fastrand::Rng;

/// The headers of IPv4 and UDP, in bytes.
const HEADERS: usize = 28;

/// The link of each host to the network. All its datagrams share it.
#[derive(Clone, Copy, Debug)]
pub struct Uplink {
    pub megabits: f64,
    /// A datagram that would wait longer is lost.
    pub queue: Duration,
    pub round_trip: Duration,
    /// The share of datagrams that are lost, and of those that take a tenth of a round trip longer.
    pub loss: f64,
    pub reordering: f64,
    pub batches: Batches,
}

pub const FAST: Uplink = Uplink {
    megabits: 1000.0,
    queue: Duration::from_secs(1),
    round_trip: Duration::from_micros(200),
    loss: 0.0,
    reordering: 0.0,
    batches: Batches::Split,
};

/// What becomes of several datagrams that leave in one call. Their sender sees no error.
#[derive(Clone, Copy, Debug)]
pub enum Batches {
    /// Each datagram travels alone.
    Split,
    /// They arrive together.
    Whole,
    /// The same, but a batch of more datagrams than this is lost.
    LostAbove(usize),
    /// A batch is lost if it does not fit into a queue of this many bytes.
    LostAtQueue(usize),
}

pub struct Network {
    pub link: Uplink,
    /// The host whose datagrams are lost in both directions.
    pub cut: Option<usize>,
    /// The bytes that were sent to each host, with all headers.
    pub carried: [usize; 5],
    /// The bytes that were sent in batches.
    pub batched: usize,
    /// The longest time in a queue.
    pub longest_wait: Duration,
    uplinks: [Link; 5],
    /// Each parcel with its receiver.
    events: VirtualNetwork<(usize, Parcel)>,
    random: Rng,
}

/// An address for documentation (RFC 5737). No socket is opened.
pub fn address(host: usize) -> SocketAddr {
    ([192, 0, 2, 1], host as u16 + 1).into()
}

impl Network {
    pub fn new(link: Uplink) -> Network {
        Network {
            link,
            cut: None,
            carried: [0; 5],
            batched: 0,
            longest_wait: Duration::ZERO,
            uplinks: Default::default(),
            events: VirtualNetwork::default(),
            random: Rng::with_seed(1),
        }
    }

    pub fn clock(&self) -> Clock {
        self.events.clock()
    }

    pub fn now(&self) -> Time {
        self.events.now()
    }

    /// Moves the clock to the next arrival, or else to `until`.
    pub fn advance(&mut self, until: Time) -> Option<(usize, Parcel)> {
        self.events.advance(until)
    }

    pub fn send(&mut self, from: usize, (to, datagrams): Parcel) {
        let to = usize::from(to.port()) - 1;
        if let Batches::Split = self.link.batches {
            for datagram in datagrams {
                self.carry(from, to, vec![datagram]);
            }
        } else {
            self.carry(from, to, datagrams);
        }
    }

    fn carry(&mut self, from: usize, to: usize, mut datagrams: Vec<Vec<u8>>) {
        let (now, link, uplink) = (self.now(), self.link, &mut self.uplinks[from]);
        let length = datagrams.iter().map(|bytes| bytes.len() + HEADERS).sum();
        let wait = uplink.backlog(now);
        self.carried[to] += length;
        self.batched += if datagrams.len() > 1 { length } else { 0 };
        let is_lost_batch = match link.batches {
            _ if datagrams.len() == 1 => false,
            Batches::Split | Batches::Whole => false,
            Batches::LostAbove(most) => datagrams.len() > most,
            Batches::LostAtQueue(bytes) => wait + link.time_for(length) > link.time_for(bytes),
        };
        if self.cut == Some(from) || self.cut == Some(to) || wait > link.queue || is_lost_batch {
            return;
        }
        self.longest_wait = self.longest_wait.max(wait);
        (uplink.byte_time, uplink.delay) = (link.time_for(1), link.round_trip / 2);
        if self.random.f64() < link.reordering {
            uplink.delay += link.round_trip / 10;
        }
        datagrams.retain(|_| self.random.f64() >= link.loss);
        let arrival = (to, (address(from), datagrams));
        self.events.send(uplink, length, arrival);
    }
}

impl Uplink {
    /// How long this many bytes occupy the link.
    pub fn time_for(self, bytes: usize) -> Duration {
        Duration::from_secs_f64(bytes as f64 * 8e-6 / self.megabits)
    }
}
