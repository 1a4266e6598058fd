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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_is_never_early_and_at_most_two_nanoseconds_late() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..10_000 {
            let start = Time::from_nanos(random.u64(..1 << 40));
            let offset = Duration::from_nanos(random.u64(..1 << 40));
            let clock = Drifting::new(start, offset, random.i64(-100_000..=100_000));
            let local = Time::ZERO + offset + Duration::from_nanos(random.u64(..1 << 40));
            let when = clock.when(local);
            assert!(clock.at(when) >= local);
            let nanos = clock.at(when).as_nanos() - local.as_nanos();
            assert!(nanos <= 2, "{nanos} ns late");
        }
    }
}
