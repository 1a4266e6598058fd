//! Congestion control: the window and the timeout of a sender, from the loss and the delay.
//!
//! Heartbeats wait in the same queues of the network as fragments. So the delay limits the window
//! long before anything is lost, and the fragments of a window are spread over a round trip.

use std::time::Duration;

use biglock::Time;

use super::backoff::Backoff;
use crate::codec::SAFE_DATAGRAM;
use crate::round_trip::RoundTrip;
use crate::socket::batch::LONGEST_JOINED;

/// The longest datagram between two processes of one machine, in bytes. Loopback carries 65,536
/// bytes with headers, but the system needs twice the memory for datagrams that exceed half of it.
pub(super) const LOOPBACK_DATAGRAM: usize = 32_000;

/// The length that every host accepts: 576 bytes with the headers of IPv4.
const MIN_DATAGRAM: usize = 548;

/// The number of fragments that may always be in flight.
const MIN_FRAGMENTS: usize = 2;

/// The window on a path of unknown speed: some bytes, and what half of 1 Mbit/s carries in a round
/// trip. The rate is in bytes per second.
const FIRST_WINDOW: usize = 3600;
const FIRST_RATE: f64 = 62_500.0;

/// The range to which loss and buffers limit the bytes in flight. The end is below the usual size
/// of a send buffer, so that other messages find room there.
const MIN_LIMIT: usize = 16 << 10;
const MAX_LIMIT: usize = 1 << 20;

/// The largest window of an answer to a client: these bytes, or what this rate carries in a round
/// trip. The delay alone permits a queue that slows each commit, and it shows a token bucket only
/// when a whole window waits there. The rate, in bytes per second, carries the longest answer in
/// less than half of a client's default timeout.
const ANSWER_WINDOW: usize = 52 << 10;
const ANSWER_RATE: f64 = 4e6;

/// The limits of the time without an ack after which the sender repeats fragments. The upper one is
/// higher if two round trips take longer.
const MIN_TIMEOUT: Duration = Duration::from_millis(4);
const MAX_TIMEOUT: Duration = Duration::from_secs(1);

/// The shortest timeout without a recent measurement.
const FIRST_TIMEOUT: Duration = Duration::from_millis(50);

/// The delay that the sender's own fragments may add.
const QUEUE: Duration = Duration::from_millis(20);

/// A longer delay shows a queue, on a short path. Many buffers hold less than the permitted one.
const SHORT_QUEUE: Duration = Duration::from_millis(1);

/// The fragments that are due within this time may leave together, because timers are not exact.
const BURST: Duration = Duration::from_millis(5);

/// Below this round trip, the wait for an ack costs less than more and shorter transfers would.
const DISTANT: Duration = Duration::from_millis(4);

/// After this time without an ack, the path may have changed.
const IDLE: Duration = Duration::from_millis(500);

/// The fragments that leave singly after a first lost batch, and the further ones for each
/// millisecond of a round trip. Their system calls take less time than another such loss.
const SINGLY: u32 = 256;

/// What a sender knows of the way to a receiver: the length of datagrams, the time for a round
/// trip, and how many bytes may be in flight.
#[derive(Clone, Debug)]
pub(super) struct Path {
    /// The length of datagrams that is known to arrive.
    pub(super) datagram: usize,
    /// The length that every network carries.
    pub(super) safe: usize,
    /// The length that even a network with a smaller limit carries.
    pub(super) least: usize,
    /// The length that the sender would like to use.
    pub(super) longest: usize,
    /// Whether it carries answers over a link that the messages to other nodes need, too.
    pub(super) is_to_remote_client: bool,
    /// Whether the socket is set to send batches, and their pauses, in new fragments.
    pub(super) has_offload: bool,
    pub(super) batches: Backoff,
    round_trip: RoundTrip,
    /// The time of a round trip without a queue, and the latest times.
    shortest: Duration,
    recent: [Duration; 3],
    /// When the latest time was measured. `None` if the next one replaces all earlier ones.
    measured: Option<Time>,
    /// The bytes in flight that the delay permits, the loss, and the buffer of the receiver.
    window: usize,
    limit: usize,
    max_limit: usize,
    /// The bytes in flight of the transfers before the current one.
    pub(super) earlier_bytes: usize,
    /// When the next fragment is due.
    paced: Time,
    /// Whether the window doubles with each round: until fragments are late.
    doubling: bool,
}

/// What happened to the fragments of one round: from one ack to the ack for the last fragment
/// that was sent until then.
#[derive(Clone, Debug, Default)]
pub(super) struct Round {
    /// The number of the last fragment of the round.
    pub(super) end: u32,
    pub(super) arrived: usize,
    pub(super) lost: usize,
}

impl Path {
    pub(super) fn new(longest: usize, safe: usize) -> Path {
        Path {
            datagram: safe.min(longest),
            safe,
            // The difference is the envelope of an authenticated datagram.
            least: MIN_DATAGRAM - (SAFE_DATAGRAM - safe),
            longest,
            is_to_remote_client: false,
            has_offload: false,
            batches: Backoff::default(),
            round_trip: RoundTrip::default(),
            shortest: Duration::ZERO,
            recent: [Duration::ZERO; 3],
            measured: None,
            window: FIRST_WINDOW,
            limit: MAX_LIMIT,
            max_limit: MAX_LIMIT,
            earlier_bytes: 0,
            paced: Time::ZERO,
            doubling: true,
        }
    }

    /// Limits the window to a part of the receive buffer. A short datagram takes twice its length
    /// there, and other senders use it, too.
    pub(super) fn set_receive_buffer(&mut self, bytes: usize) {
        self.max_limit = (bytes / 4).clamp(MIN_LIMIT, MAX_LIMIT);
        self.limit = self.limit.min(self.max_limit);
    }

    /// Begins slowly again if the path was idle.
    pub(super) fn resume(&mut self, now: Time) {
        if self.measured.take_if(|at| now.since(*at) > IDLE).is_some() {
            self.start_slowly();
        }
    }

    /// Returns to the window of a path of unknown speed.
    pub(super) fn start_slowly(&mut self) {
        self.window = FIRST_WINDOW + (FIRST_RATE * self.shortest.as_secs_f64()) as usize;
        self.doubling = true;
    }

    /// The number of bytes that may be in flight.
    pub(super) fn bytes(&self) -> usize {
        let bytes = self.window.min(self.limit);
        if self.is_to_remote_client {
            let for_distance = (ANSWER_RATE * self.shortest.as_secs_f64()) as usize;
            bytes.min(ANSWER_WINDOW.max(for_distance))
        } else {
            bytes
        }
    }

    /// The same in fragments of this length.
    pub(super) fn window(&self, fragment: usize) -> usize {
        (self.bytes() / fragment).max(MIN_FRAGMENTS)
    }

    pub(super) fn is_distant(&self) -> bool {
        self.shortest >= DISTANT
    }

    /// The number of bytes that the pace lets leave together.
    pub(super) fn burst(&self) -> usize {
        (self.bytes() as f64 * BURST.div_duration_f64(self.shortest.max(BURST))) as usize
    }

    /// From when on the next fragment may leave.
    pub(super) fn next_departure(&self) -> Time {
        Time::ZERO + self.paced.since(Time::ZERO + BURST)
    }

    /// Records that a fragment of this length leaves.
    pub(super) fn depart(&mut self, now: Time, fragment: usize) {
        self.paced = self.paced.max(now) + self.shortest / self.window(fragment) as u32;
    }

    /// Records the time of a round trip.
    pub(super) fn measured(&mut self, now: Time, time: Duration) {
        if self.measured.replace(now).is_none() {
            (self.round_trip.mean, self.round_trip.deviation) = (time, time / 2);
            (self.shortest, self.recent) = (time, [time; 3]);
        } else {
            self.round_trip.add(time);
        }
        self.shortest = self.shortest.min(time);
        self.recent = [self.recent[1], self.recent[2], time];
    }

    /// The time without an ack after which fragments are sent again.
    pub(super) fn timeout(&self) -> Duration {
        let RoundTrip { mean, deviation } = self.round_trip;
        let least = self.measured.map_or(FIRST_TIMEOUT, |_| MIN_TIMEOUT);
        (mean * 2 + deviation * 4).clamp(least, self.longest_timeout())
    }

    /// The limit of that time, also after it has doubled.
    pub(super) fn longest_timeout(&self) -> Duration {
        MAX_TIMEOUT.max(self.shortest * 2)
    }

    /// Adapts the window to the latest round trip, of a fragment that left as the last of
    /// `in_flight`. The path has carried those in that time, which shows how many it carries in a
    /// round trip with the permitted queue. So the window grows only as far as it is used.
    pub(super) fn adapt_to_delay(&mut self, in_flight: usize, fragment: usize) {
        let (permitted, bytes) = (self.shortest + QUEUE, in_flight * fragment);
        // The further fragment lets senders that share a link approach equal shares.
        let fitting = |time| (bytes as f64 * permitted.div_duration_f64(time)) as usize + fragment;
        let [first, second, latest] = self.recent;
        // A single late ack shows a busy machine, not a queue.
        let time = latest.min(first).min(second);
        if latest <= permitted {
            let grown = if self.doubling {
                2 * bytes
            } else {
                fitting(latest.max(permitted / 2))
            };
            self.window = self.window.max(grown);
        } else if time > permitted {
            self.doubling = false;
            if in_flight <= MIN_FRAGMENTS && self.window(fragment) == MIN_FRAGMENTS {
                // The delay is not that of this sender's fragments: the route may have changed.
                self.shortest += time.saturating_sub(self.shortest) / 8;
            }
            self.window = self.window.min(fitting(time));
        }
    }

    /// Whether the latest fragments have waited in a queue.
    pub(super) fn has_queue(&self) -> bool {
        let queued = self.shortest + SHORT_QUEUE.max(self.shortest / 8);
        self.recent.iter().all(|time| *time > queued)
    }

    /// Adapts the limit after a round. Random loss does not reduce it, only the loss of a
    /// considerable part, or loss while fragments wait in a queue: then a buffer was full, and what
    /// has arrived shows its size.
    pub(super) fn adapt_to_loss(&mut self, round: &Round, fragment: usize) {
        let has_queue = self.has_queue();
        let is_full = has_queue || round.lost * 5 > round.arrived + round.lost;
        let limit = if round.lost >= 4 && is_full {
            self.bytes().min(round.arrived * fragment) / 8 * 7
        } else if has_queue {
            // The link is in full use, so more would only fill the buffer again.
            self.limit + fragment / 4
        } else {
            self.limit + self.limit / 16
        };
        self.limit = limit.clamp(MIN_LIMIT, self.max_limit);
    }

    /// Whether new fragments may leave in batches.
    pub(super) fn takes_batches(&self) -> bool {
        self.has_offload && self.datagram <= LONGEST_JOINED && !self.batches.is_paused()
    }

    /// Some drivers, firewalls and short queues drop batches, but carry single datagrams.
    pub(super) fn on_lost_batch(&mut self) {
        let millis = self.shortest.min(MAX_TIMEOUT).as_millis() as u32;
        self.batches.fail(SINGLY * (1 + millis));
    }

    /// Returns to datagrams that every network carries.
    pub(super) fn shorten(&mut self) {
        self.datagram = self.safe.min(self.longest);
    }
}
