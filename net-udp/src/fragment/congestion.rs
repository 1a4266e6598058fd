//! Congestion control: the window and the timeout of a sender, from the loss and the delay.

use std::time::Duration;

use crate::codec::SAFE_DATAGRAM;

/// The longest datagram between two processes of one machine, in bytes. Loopback carries 65,536
/// bytes with headers, but the system needs twice the memory for datagrams that exceed half of it.
pub(crate) const LOOPBACK_DATAGRAM: usize = 32_000;

/// The length that every host accepts: 576 bytes with the headers of IPv4.
const MIN_DATAGRAM: usize = 548;

/// The number of bytes in flight: at the beginning, and its limits. The limit is below the usual
/// size of a send buffer, so that other messages find room there.
const FIRST_WINDOW: usize = 64 << 10;
const MIN_WINDOW: usize = 16 << 10;
const MAX_WINDOW: usize = 1 << 20;

/// The limits of the time without an ack after which the sender repeats fragments.
const MIN_TIMEOUT: Duration = Duration::from_millis(4);
const MAX_TIMEOUT: Duration = Duration::from_secs(1);

/// The delay that the sender's own fragments may add.
const QUEUE: Duration = Duration::from_millis(5);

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
    /// The average time of a round trip, and its average deviation.
    round_trip: Option<(Duration, Duration)>,
    /// The shortest time of a round trip.
    shortest: Duration,
    window: usize,
    max_window: usize,
    /// Whether the window doubles with each round: until something is lost or late.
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
    /// The shortest time of a round trip.
    pub(super) fastest: Option<Duration>,
    /// Whether the window prevented the sender from sending.
    pub(super) limited: bool,
}

impl Path {
    pub(super) fn new(longest: usize, safe: usize) -> Path {
        Path {
            datagram: safe.min(longest),
            safe,
            // The difference is the envelope of an authenticated datagram.
            least: MIN_DATAGRAM - (SAFE_DATAGRAM - safe),
            longest,
            round_trip: None,
            shortest: Duration::MAX,
            window: FIRST_WINDOW,
            max_window: MAX_WINDOW,
            doubling: true,
        }
    }

    /// Limits the window to a part of the receive buffer. A short datagram takes twice its length
    /// there, and other senders use it, too.
    pub(super) fn set_receive_buffer(&mut self, bytes: usize) {
        self.max_window = (bytes / 4).clamp(MIN_WINDOW, MAX_WINDOW);
        self.window = self.window.min(self.max_window);
    }

    /// The number of fragments of this length that may be in flight.
    pub(super) fn window(&self, fragment: usize) -> u32 {
        (self.window / fragment).max(2) as u32
    }

    pub(super) fn measured(&mut self, time: Duration) {
        self.shortest = self.shortest.min(time);
        self.round_trip = Some(match self.round_trip {
            None => (time, time / 2),
            Some((average, deviation)) => {
                let off = average.abs_diff(time);
                ((average * 7 + time) / 8, (deviation * 3 + off) / 4)
            }
        });
    }

    /// The time without an ack after which fragments are sent again.
    pub(super) fn timeout(&self) -> Duration {
        let measured = self.round_trip;
        let expected = measured.map_or(MAX_TIMEOUT / 20, |(average, deviation)| {
            average * 2 + deviation * 4
        });
        expected.clamp(MIN_TIMEOUT, MAX_TIMEOUT)
    }

    /// Adapts the window after a round. Random loss does not reduce it, only the loss of a
    /// considerable part: then a buffer was full, and what has arrived shows its size.
    pub(super) fn adapt(&mut self, round: &Round, fragment: usize) {
        let mut late = false;
        if let Some(fastest) = round.fastest {
            late = fastest > self.shortest * 2 + QUEUE;
            // The route may have changed.
            self.shortest += fastest.saturating_sub(self.shortest) / 64;
        }
        let window = if round.lost >= 4 && round.lost * 5 > round.arrived + round.lost {
            self.doubling = false;
            self.window.min(round.arrived * fragment) / 8 * 7
        } else if late {
            self.doubling = false;
            self.window / 4 * 3
        } else if !round.limited {
            return;
        } else if self.doubling {
            self.window * 2
        } else {
            self.window + self.window / 8
        };
        self.window = window.clamp(MIN_WINDOW, self.max_window);
    }

    /// Returns to datagrams that every network carries.
    pub(super) fn shorten(&mut self) {
        self.datagram = self.safe.min(self.longest);
    }
}
