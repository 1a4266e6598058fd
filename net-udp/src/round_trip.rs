//! Round-trip time (RTT) estimation, as in TCP (RFC 6298). The fragment sender uses it for the
//! network's RTT, and a client uses it for the cluster's response time.

use std::time::Duration;

/// The smoothed RTT and its mean deviation (SRTT and RTTVAR in RFC 6298).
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

/// The bounds of a client's retry timeout. The minimum exceeds typical OS scheduling delays.
pub(crate) const SHORTEST: Duration = Duration::from_millis(5);
pub(crate) const LONGEST: Duration = Duration::from_secs(1);

/// The initial retry timeout. It adapts to the measured response time over the first requests.
pub(crate) const UNMEASURED: Duration = Duration::from_millis(100);

/// How long a client waits for a reply before it suspects a failure.
#[derive(Clone, Copy)]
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

    /// Records the response time of a request that needed no retry.
    pub(crate) fn measure(&mut self, time: Duration) {
        self.round_trip.add(time);
        let RoundTrip { mean, deviation } = self.round_trip;
        self.timeout = (mean + deviation * 4).clamp(SHORTEST, LONGEST);
    }

    /// Records how long a large reply took to start arriving. A needless retry of such a request is
    /// expensive for the cluster, so this sample never lowers the timeout below its initial value.
    pub(crate) fn measure_long(&mut self, time: Duration) {
        let least = self.timeout.min(UNMEASURED);
        self.measure(time);
        self.timeout = self.timeout.max(least);
    }

    /// Doubles the timeout after a request was retried. Such a request gives no valid sample,
    /// because we cannot tell which attempt was answered (Karn's algorithm).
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
