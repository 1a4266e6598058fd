//! A simulated link with limited bandwidth and a bounded queue. Like the simplest transport, it
//! delivers messages in order and never retransmits.

use std::time::Duration;

use biglock::Time;

/// One direction of a link with limited bandwidth.
#[derive(Clone, Debug)]
pub struct NarrowLink {
    bytes_per_second: u64,
    queue: Duration,
    /// When the link will have finished sending everything in its queue.
    free: Time,
    carried: u64,
}

impl NarrowLink {
    /// Creates a link with this bandwidth. It drops a message whose queueing delay would exceed
    /// `queue`.
    pub fn new(bytes_per_second: u64, queue: Duration) -> NarrowLink {
        NarrowLink {
            bytes_per_second: bytes_per_second.max(1),
            queue,
            free: Time::ZERO,
            carried: 0,
        }
    }

    /// The total size of the messages that the link has accepted, in bytes.
    pub fn carried(&self) -> u64 {
        self.carried
    }

    /// Queues a message of this size. Returns the time at which its last byte is sent, or `None` if
    /// the queue is full and the message is dropped.
    pub(super) fn enqueue(&mut self, now: Time, bytes: u64) -> Option<Time> {
        if self.free.since(now) > self.queue {
            return None;
        }
        self.carried += bytes;
        let time = Duration::from_nanos(bytes * 1_000_000_000 / self.bytes_per_second);
        self.free = self.free.max(now) + time;
        Some(self.free)
    }
}
