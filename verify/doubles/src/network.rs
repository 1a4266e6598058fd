//! A simulated network in virtual time, with a clock, links of given bandwidth and delay, and a
//! queue of pending events. It is independent of any protocol: a test defines its own events, and
//! handles them on a single thread.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::lock::{Guarded, Monitor};
use biglock::{Clock, Outside, Time};

/// One direction of a link. Datagrams arrive in the order sent, and by default without any delay.
#[derive(Debug, Default)]
pub struct Link {
    /// The time for which each byte occupies the link.
    pub byte_time: Duration,
    /// The propagation delay, which is added to the queueing and transmission time.
    pub delay: Duration,
    /// The remaining burst allowance, as in a token bucket: this many bytes pass before `byte_time`
    /// applies.
    pub burst: usize,
    /// When the link will have transmitted all queued datagrams.
    free: Time,
}

impl Link {
    /// Queues a datagram of this length, and returns when it arrives.
    pub fn carry(&mut self, now: Time, length: usize) -> Time {
        let slow_bytes = length.saturating_sub(self.burst);
        self.burst = self.burst.saturating_sub(length);
        self.free = self.free.max(now) + self.byte_time * slow_bytes as u32;
        self.free + self.delay
    }

    /// How long a datagram sent at `now` would wait in the queue.
    pub fn backlog(&self, now: Time) -> Duration {
        self.free.since(now)
    }
}

/// A virtual clock and a queue of future events. Simultaneous events occur in the order in which
/// they were scheduled.
pub struct VirtualNetwork<Event> {
    /// Holds the clock. A manual clock can only be advanced through a `Monitor`.
    time: Monitor<NoState>,
    events: BTreeMap<(Time, u64), Event>,
    scheduled: u64,
}

impl<Event> Default for VirtualNetwork<Event> {
    fn default() -> Self {
        VirtualNetwork {
            time: Monitor::with_clock(NoState, Clock::manual()),
            events: BTreeMap::new(),
            scheduled: 0,
        }
    }
}

impl<Event> VirtualNetwork<Event> {
    /// The clock for the code under test.
    pub fn clock(&self) -> Clock {
        self.time.clock().clone()
    }

    /// The virtual time.
    pub fn now(&self) -> Time {
        self.time.clock().now()
    }

    /// Schedules `event` for `time`.
    pub fn schedule(&mut self, time: Time, event: Event) {
        self.scheduled += 1;
        self.events.insert((time, self.scheduled), event);
    }

    /// Advances the clock to the next event, and returns that event. If no event is due by `until`,
    /// advances the clock to `until` and returns `None`.
    pub fn advance(&mut self, until: Time) -> Option<Event> {
        let next = self.events.first_entry().filter(|it| it.key().0 <= until);
        let time = next.as_ref().map_or(until, |it| it.key().0);
        if time > self.time.clock().now() {
            self.time.tick(&mut Outside::caller(), time);
        }
        next.map(|it| it.remove())
    }
}

struct NoState;

impl Guarded for NoState {
    type Digest = ();
    type Audience = ();
    const AUDIENCES: &'static [()] = &[];

    fn digest(&self) {}

    fn check(&self, (): &()) -> Result<(), String> {
        Ok(())
    }

    fn give_up(&mut self, _: &'static str) {}
}
