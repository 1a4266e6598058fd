//! The estimate of a round trip, as in TCP (RFC 6298). The sender of fragments uses it for the
//! network, and a client for the time that the cluster takes for a request.

use std::time::Duration;

/// The moving average of the measured times, and of their deviation from it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RoundTrip {
    pub(crate) mean: Duration,
    pub(crate) deviation: Duration,
}

impl RoundTrip {
    pub(crate) fn add(&mut self, time: Duration) {
        self.deviation = (self.deviation * 3 + self.mean.abs_diff(time)) / 4;
        self.mean = (self.mean * 7 + time) / 8;
    }
}

/// The limits of a client's timeout. The lower one is above the usual delays of a scheduler.
pub(crate) const SHORTEST: Duration = Duration::from_millis(5);
pub(crate) const LONGEST: Duration = Duration::from_secs(1);

/// The timeout before the first measurement. It approaches the measured one within some requests.
pub(crate) const UNMEASURED: Duration = Duration::from_millis(100);

/// How long a client waits for a reply before it suspects a failure.
pub(crate) struct ReplyTimer {
    round_trip: RoundTrip,
    pub(crate) timeout: Duration,
}

impl ReplyTimer {
    pub(crate) fn new() -> ReplyTimer {
        let (mean, deviation) = (Duration::ZERO, UNMEASURED / 4);
        ReplyTimer {
            round_trip: RoundTrip { mean, deviation },
            timeout: UNMEASURED,
        }
    }

    /// Records the time of a request that was sent once.
    pub(crate) fn measure(&mut self, time: Duration) {
        self.round_trip.add(time);
        let RoundTrip { mean, deviation } = self.round_trip;
        self.timeout = (mean + deviation * 4).clamp(SHORTEST, LONGEST);
    }

    /// Records when a long answer began. A needless copy of its request costs the cluster much, so
    /// this does not lower the timeout below the first one.
    pub(crate) fn measure_long(&mut self, time: Duration) {
        let least = self.timeout.min(UNMEASURED);
        self.measure(time);
        self.timeout = self.timeout.max(least);
    }

    /// Records a request that was repeated. It is unknown which copy was answered, so the timeout
    /// doubles until a request can be measured again (Karn's algorithm).
    pub(crate) fn back_off(&mut self) {
        self.timeout = LONGEST.min(self.timeout * 2);
    }

    /// Raises the timeout to this time, until the next measurement.
    pub(crate) fn raise(&mut self, time: Duration) {
        self.timeout = time.clamp(self.timeout, LONGEST);
    }

    pub(crate) fn is_measured(&self) -> bool {
        !self.round_trip.mean.is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs 100 requests that take this time. Returns how many of them were repeated.
    fn repeated(timer: &mut ReplyTimer, time: Duration) -> usize {
        let is_repeated = |_: &u32| {
            let is_late = time > timer.timeout;
            if is_late {
                timer.back_off()
            } else {
                timer.measure(time)
            }
            is_late
        };
        (0..100).filter(is_repeated).count()
    }

    #[test]
    fn the_timeout_follows_the_cluster_in_both_directions() {
        let (mut timer, ms) = (ReplyTimer::new(), Duration::from_millis);
        assert_eq!(repeated(&mut timer, ms(1)), 0);
        assert_eq!(timer.timeout, SHORTEST);
        assert_eq!(repeated(&mut timer, ms(400)), 7);
        assert!((ms(400)..ms(410)).contains(&timer.timeout));
        assert_eq!(repeated(&mut timer, ms(20)), 0);
        assert!((ms(20)..ms(21)).contains(&timer.timeout));
    }
}
