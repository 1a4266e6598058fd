//! Simulated clocks that have an arbitrary offset and run too fast or too slow.

use std::time::Duration;

use biglock::Time;

/// The monotonic clock of a machine.
#[derive(Clone, Copy, Debug)]
pub struct Drifting {
    /// The clock's reading at the virtual time `since`, in nanoseconds.
    offset: u64,
    /// The virtual time at which the clock started.
    since: Time,
    /// The drift in parts per million: positive if the clock runs fast, negative if it runs slow.
    drift: i64,
}

const MILLION: i128 = 1_000_000;

impl Drifting {
    /// Creates a clock that reads `offset` at the virtual time `now`, and runs fast by `drift`
    /// parts per million.
    pub fn new(now: Time, offset: Duration, drift: i64) -> Drifting {
        let offset = u64::try_from(offset.as_nanos()).unwrap_or(u64::MAX);
        Drifting {
            offset,
            since: now,
            drift,
        }
    }

    /// Moves the clock forward by `time`.
    pub fn jump(&mut self, time: Duration) {
        self.offset += u64::try_from(time.as_nanos()).unwrap_or(0);
    }

    /// The clock's reading at the virtual time `now`.
    pub fn at(&self, now: Time) -> Time {
        let passed = i128::from(now.as_nanos() - self.since.as_nanos());
        let passed = passed * (MILLION + i128::from(self.drift)) / MILLION;
        Time::from_nanos(self.offset + u64::try_from(passed).unwrap_or(0))
    }

    /// The earliest virtual time at which the clock reads at least `local`.
    pub fn when(&self, local: Time) -> Time {
        if local == Time::NEVER {
            return Time::NEVER;
        }
        let ahead = i128::from(local.as_nanos().saturating_sub(self.offset));
        let rate = MILLION + i128::from(self.drift);
        // Round up, so that a timer never fires early.
        let passed = (ahead * MILLION + rate - 1) / rate;
        self.since + Duration::from_nanos(u64::try_from(passed).unwrap_or(u64::MAX))
    }
}
