//! What a sender knows of the way to a receiver.

use std::time::Duration;

use crate::codec::SAFE_DATAGRAM;

/// The longest datagram between two processes of one machine, in bytes. Loopback carries 65,536
/// bytes with headers, but the system needs twice the memory for datagrams that exceed half of it.
pub(crate) const LOOPBACK_DATAGRAM: usize = 32_000;

/// The length that every host accepts: 576 bytes with the headers of IPv4.
const LEAST_DATAGRAM: usize = 548;

/// The number of bytes on their way: at the beginning, and its limits. The limit is below the usual
/// size of a send buffer, so that other messages find room there.
const FIRST_WINDOW: usize = 64 << 10;
const LEAST_WINDOW: usize = 16 << 10;
const MOST_WINDOW: usize = 1 << 20;

/// The limits of the time without a receipt after which the sender repeats pieces.
const LEAST_TIMEOUT: Duration = Duration::from_millis(4);
const MOST_TIMEOUT: Duration = Duration::from_secs(1);

/// The delay that the sender's own pieces may add.
const QUEUE: Duration = Duration::from_millis(5);

/// What a sender knows of the way to a receiver: the length of datagrams, the time for a round
/// trip, and how many bytes may be on their way.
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
    most: usize,
    /// Whether the window doubles with each round: until something is lost or late.
    doubling: bool,
}

/// What happened to the pieces of one round: from one receipt to the receipt for the last piece
/// that was sent until then.
#[derive(Clone, Debug, Default)]
pub(super) struct Round {
    /// The number of the last piece of the round.
    pub(super) end: u32,
    pub(super) arrived: usize,
    pub(super) lost: usize,
    /// The shortest time of a round trip.
    pub(super) fastest: Option<Duration>,
    /// Whether the window prevented the sender from sending.
    pub(super) limited: bool,
}

impl Path {
    pub(super) fn new(longest: usize) -> Path {
        Path {
            datagram: SAFE_DATAGRAM.min(longest),
            safe: SAFE_DATAGRAM,
            least: LEAST_DATAGRAM,
            longest,
            round_trip: None,
            shortest: Duration::MAX,
            window: FIRST_WINDOW,
            most: MOST_WINDOW,
            doubling: true,
        }
    }

    pub(super) fn set_safe(&mut self, length: usize) {
        // The rest is for the hash.
        self.least = LEAST_DATAGRAM - (SAFE_DATAGRAM - length);
        self.safe = length;
        self.shorten();
    }

    /// Limits the window to a part of the receive buffer. A short datagram takes twice its length
    /// there, and other senders use it, too.
    pub(super) fn set_receive_buffer(&mut self, bytes: usize) {
        self.most = (bytes / 4).clamp(LEAST_WINDOW, MOST_WINDOW);
        self.window = self.window.min(self.most);
    }

    /// The number of pieces of this length that may be on their way.
    pub(super) fn window(&self, piece: usize) -> u32 {
        (self.window / piece).max(2) as u32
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

    /// The time without a receipt after which pieces are sent again.
    pub(super) fn timeout(&self) -> Duration {
        let measured = self.round_trip;
        let expected = measured.map_or(MOST_TIMEOUT / 20, |(average, deviation)| {
            average * 2 + deviation * 4
        });
        expected.clamp(LEAST_TIMEOUT, MOST_TIMEOUT)
    }

    /// Adapts the window after a round. Random loss does not reduce it, only the loss of a
    /// considerable part: then a buffer was full, and what has arrived shows its size.
    pub(super) fn adapt(&mut self, round: &Round, piece: usize) {
        let late = round
            .fastest
            .is_some_and(|fastest| fastest > self.shortest * 2 + QUEUE);
        // The route may have changed.
        if let Some(fastest) = round.fastest {
            self.shortest += fastest.saturating_sub(self.shortest) / 64;
        }
        let window = if round.lost >= 4 && round.lost * 5 > round.arrived + round.lost {
            self.doubling = false;
            self.window.min(round.arrived * piece) / 8 * 7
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
        self.window = window.clamp(LEAST_WINDOW, self.most);
    }

    /// Returns to datagrams that every network carries.
    pub(super) fn shorten(&mut self) {
        self.datagram = self.safe.min(self.longest);
    }
}
