//! Congestion control: derives a sender's window, pacing and retransmission timeout from the
//! measured round-trip time (RTT) and loss.
//!
//! Heartbeats share the network's queues with fragments. A window that grew until datagrams were
//! lost would fill those queues, delay the heartbeats and cause elections. So the window shrinks as
//! soon as the RTT shows too much queueing delay, and its fragments are paced over one RTT. A
//! second, loss-based limit handles buffers that overflow before they add that much delay.

use std::time::Duration;

use biglock::Time;

use super::backoff::Backoff;
use crate::codec::{FRAGMENT_OVERHEAD, SAFE_DATAGRAM};
use crate::round_trip::RoundTrip;
use crate::socket::batch::{LONGEST_JOINED, batch_len};

/// The datagram size on loopback, in bytes. Loopback carries 65,536 bytes including headers, but
/// the kernel needs twice the memory for a datagram above half of that size.
pub(super) const LOOPBACK_DATAGRAM: usize = 32_000;

/// The datagram size that every host accepts: 576 bytes minus the IPv4 and UDP headers.
const MIN_DATAGRAM: usize = 548;

/// The number of fragments that may be in flight however small the window is.
const MIN_FRAGMENTS: usize = 2;

/// The initial window is `FIRST_WINDOW + FIRST_RATE × minimum RTT` bytes. The rate is in bytes per
/// second, and equals half of a 1 Mbit/s link.
const FIRST_WINDOW: usize = 3600;
const FIRST_RATE: f64 = 62_500.0;

/// The bounds of the loss-based limit, in bytes. The maximum is below the usual size of a socket's
/// send buffer, which leaves space there for other messages.
const MIN_LIMIT: usize = 16 << 10;
const MAX_LIMIT: usize = 1 << 20;

/// The congestion window for a reply to a remote client is capped at
/// `max(ANSWER_WINDOW, ANSWER_RATE × minimum RTT)` bytes.
///
/// The cap protects replication, which shares the node's link. Delay-based congestion control is
/// not enough, for two reasons. The queueing delay that it tolerates would slow every commit. And a
/// token bucket rate limiter adds no delay until a whole window is already queued in it.
///
/// `ANSWER_RATE` is in bytes per second. It is high enough to deliver the largest reply in less
/// than half of a client's default timeout.
const ANSWER_WINDOW: usize = 52 << 10;
const ANSWER_RATE: f64 = 4e6;

/// The bounds of the retransmission timeout. The upper bound rises to two RTTs if that is longer.
const MIN_TIMEOUT: Duration = Duration::from_millis(4);
const MAX_TIMEOUT: Duration = Duration::from_secs(1);

/// The minimum retransmission timeout while there is no recent RTT sample.
const FIRST_TIMEOUT: Duration = Duration::from_millis(50);

/// The queueing delay that the sender tolerates before it shrinks the window.
const QUEUE: Duration = Duration::from_millis(20);

/// The smallest rise in RTT that counts as evidence of a queue. It is far below [`QUEUE`], because
/// many buffers overflow before they add that much delay.
const SHORT_QUEUE: Duration = Duration::from_millis(1);

/// Pacing may send a fragment this much too early, because timers are not exact.
const BURST: Duration = Duration::from_millis(5);

/// The minimum RTT for pipelining. Below it, waiting for an ack costs less than sending more and
/// smaller transfers.
const MIN_PIPELINING_RTT: Duration = Duration::from_millis(4);

/// After this time without an RTT sample, the path may have changed, so slow start begins again.
const IDLE: Duration = Duration::from_millis(500);

/// After a first lost GSO batch, the next `GSO_PAUSE × (1 + RTT in ms)` new fragments are sent
/// unbatched. The extra system calls take less time than recovering from another lost batch.
const GSO_PAUSE: u32 = 256;

/// What a sender knows about the network path to one receiver: the datagram size, the RTT and the
/// congestion window. It is kept from one transfer to the next.
#[derive(Clone, Debug)]
pub(super) struct Path {
    /// The datagram size in use, in bytes.
    pub(super) datagram: usize,
    /// The default datagram size, which practically every network carries.
    pub(super) safe: usize,
    /// The datagram size of last resort, for a network that drops even the `safe` size.
    pub(super) least: usize,
    /// The largest datagram size that the sender tries.
    pub(super) longest: usize,
    /// Whether the receiver is a client on another machine; see [`ANSWER_WINDOW`].
    pub(super) is_to_remote_client: bool,
    /// Whether GSO is enabled for the socket.
    pub(super) has_offload: bool,
    /// Suspends GSO after a lost batch. The pause is measured in new fragments sent.
    pub(super) batches: Backoff,
    round_trip: RoundTrip,
    /// The minimum RTT, which estimates the RTT without any queueing.
    shortest: Duration,
    /// The last three RTT samples, oldest first.
    recent: [Duration; 3],
    /// When the latest sample was taken. If `None`, the next sample replaces all RTT estimates.
    measured: Option<Time>,
    /// The delay-based limit on the bytes in flight.
    window: usize,
    /// The loss-based limit on the bytes in flight. The smaller of the two limits applies.
    limit: usize,
    /// The upper bound of `limit`, derived from the receiver's socket buffer.
    max_limit: usize,
    /// The bytes still in flight from earlier, pipelined transfers. They count against the window.
    pub(super) earlier_bytes: usize,
    /// When the next fragment would be sent if pacing were exact.
    paced: Time,
    /// True in slow start: the window doubles every RTT until the queueing delay exceeds [`QUEUE`].
    doubling: bool,
}

/// Counts the fragments that arrived or were lost during about one RTT. A round ends when an ack
/// covers a datagram that was sent after the round began.
#[derive(Clone, Debug, Default)]
pub(super) struct Round {
    /// The round ends when this sequence number, or a higher one, is acked.
    pub(super) end: u32,
    pub(super) arrived: usize,
    pub(super) lost: usize,
}

impl Path {
    pub(super) fn new(longest: usize, safe: usize) -> Path {
        Path {
            datagram: safe.min(longest),
            safe,
            // `SAFE_DATAGRAM - safe` is the overhead of authentication, or 0 without keys.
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

    /// Limits the window to a quarter of the receiver's socket buffer. The kernel charges a small
    /// datagram twice its size against that buffer, and other senders need space in it too.
    pub(super) fn set_receive_buffer(&mut self, bytes: usize) {
        self.max_limit = (bytes / 4).clamp(MIN_LIMIT, MAX_LIMIT);
        self.limit = self.limit.min(self.max_limit);
    }

    /// Returns to slow start if the path has been idle.
    pub(super) fn resume(&mut self, now: Time) {
        if self.measured.take_if(|at| now.since(*at) > IDLE).is_some() {
            self.start_slowly();
        }
    }

    /// Begins slow start, with the initial window.
    pub(super) fn start_slowly(&mut self) {
        self.window = FIRST_WINDOW + (FIRST_RATE * self.shortest.as_secs_f64()) as usize;
        self.doubling = true;
    }

    /// The effective window: the number of bytes that may be in flight.
    pub(super) fn bytes(&self) -> usize {
        let bytes = self.window.min(self.limit);
        if self.is_to_remote_client {
            let for_distance = (ANSWER_RATE * self.shortest.as_secs_f64()) as usize;
            bytes.min(ANSWER_WINDOW.max(for_distance))
        } else {
            bytes
        }
    }

    /// The effective window, counted in fragments of `fragment` bytes.
    pub(super) fn window(&self, fragment: usize) -> usize {
        (self.bytes() / fragment).max(MIN_FRAGMENTS)
    }

    /// Whether the RTT is high enough for pipelining to pay off.
    pub(super) fn is_distant(&self) -> bool {
        self.shortest >= MIN_PIPELINING_RTT
    }

    /// The number of bytes that pacing allows in one burst.
    pub(super) fn burst(&self) -> usize {
        (self.bytes() as f64 * BURST.div_duration_f64(self.shortest.max(BURST))) as usize
    }

    /// The earliest time at which pacing allows the next fragment.
    pub(super) fn next_departure(&self) -> Time {
        Time::ZERO + self.paced.since(Time::ZERO + BURST)
    }

    /// Advances the pacing schedule after sending a fragment of this size.
    pub(super) fn depart(&mut self, now: Time, fragment: usize) {
        self.paced = self.paced.max(now) + self.shortest / self.window(fragment) as u32;
    }

    /// Records an RTT sample.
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

    /// The retransmission timeout, before any exponential backoff.
    pub(super) fn timeout(&self) -> Duration {
        let RoundTrip { mean, deviation } = self.round_trip;
        let least = self.measured.map_or(FIRST_TIMEOUT, |_| MIN_TIMEOUT);
        (mean * 2 + deviation * 4).clamp(least, self.max_timeout())
    }

    /// The upper bound of the retransmission timeout, which also applies to its backoff.
    pub(super) fn max_timeout(&self) -> Duration {
        MAX_TIMEOUT.max(self.shortest * 2)
    }

    /// Adapts the delay-based window to the latest RTT sample. `in_flight` is the number of
    /// fragments that were in flight just after the sampled fragment was sent, and `fragment` is
    /// their size.
    ///
    /// The target window is `throughput × (minimum RTT + QUEUE)`, where
    /// `throughput = bytes in flight / sampled RTT`. Using the bytes in flight, rather than the
    /// window size, keeps an underused window from growing without bound.
    pub(super) fn adapt_to_delay(&mut self, in_flight: usize, fragment: usize) {
        let (permitted, bytes) = (self.shortest + QUEUE, in_flight * fragment);
        // The target window for an RTT of `time`. Adding one fragment is an additive increase,
        // which makes senders that share a link converge to equal shares.
        let fitting = |time| (bytes as f64 * permitted.div_duration_f64(time)) as usize + fragment;
        let [first, second, latest] = self.recent;
        // Shrink the window only if the last three RTT samples were all high. A single high sample
        // usually means a busy machine, not a congested network.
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
                // The window is already at its minimum, so our own traffic cannot have caused the
                // delay. The route may have changed, so gradually raise the minimum RTT estimate.
                self.shortest += time.saturating_sub(self.shortest) / 8;
            }
            self.window = self.window.min(fitting(time));
        }
    }

    /// Whether each of the last three RTT samples shows some queueing delay.
    pub(super) fn has_queue(&self) -> bool {
        let queued = self.shortest + SHORT_QUEUE.max(self.shortest / 8);
        self.recent.iter().all(|time| *time > queued)
    }

    /// Adapts the loss-based limit on the bytes in flight. Called about once per RTT (a *round*).
    ///
    /// Random loss should not slow the sender down. So the limit only shrinks if a buffer seems to
    /// have overflowed: at least four fragments were lost, and either the RTT shows queueing delay
    /// or the loss exceeds 20 %. The limit then drops below the bytes that arrived in this round,
    /// which estimate the path's capacity.
    pub(super) fn adapt_to_loss(&mut self, round: &Round, fragment: usize) {
        let has_queue = self.has_queue();
        let is_full = has_queue || round.lost * 5 > round.arrived + round.lost;
        let limit = if round.lost >= 4 && is_full {
            self.bytes().min(round.arrived * fragment) / 8 * 7
        } else if has_queue {
            // Queueing delay shows that the link is saturated. Raise the limit only slowly, to
            // avoid overflowing a buffer on the path.
            self.limit + fragment / 4
        } else {
            self.limit + self.limit / 16
        };
        self.limit = limit.clamp(MIN_LIMIT, self.max_limit);
    }

    /// Whether new fragments may be sent in GSO batches.
    pub(super) fn takes_batches(&self) -> bool {
        self.has_offload && self.datagram <= LONGEST_JOINED && !self.batches.is_paused()
    }

    /// How many fragments of `fragment` bytes fill a GSO batch, with their headers and envelopes.
    pub(super) fn batch_len(&self, fragment: usize) -> usize {
        batch_len(fragment + FRAGMENT_OVERHEAD + SAFE_DATAGRAM - self.safe)
    }

    /// Suspends GSO. Some drivers, firewalls and small queues silently drop batches, although they
    /// deliver single datagrams.
    pub(super) fn on_lost_batch(&mut self) {
        let millis = self.shortest.min(MAX_TIMEOUT).as_millis() as u32;
        self.batches.fail(GSO_PAUSE * (1 + millis));
    }

    /// Returns to the default datagram size.
    pub(super) fn shorten(&mut self) {
        self.datagram = self.safe.min(self.longest);
    }
}
