//! How long a client waits for a reply before it suspects a failure: the retransmission timeout of
//! TCP (RFC 6298), over the time that the cluster takes for a request.

use std::time::Duration;

/// The limits of the timeout. The lower one is above the usual delays of a scheduler.
pub(super) const SHORTEST: Duration = Duration::from_millis(5);
pub(super) const LONGEST: Duration = Duration::from_secs(1);

/// The timeout before the first measurement. It approaches the measured one within some requests.
pub(super) const UNMEASURED: Duration = Duration::from_millis(100);

/// An estimate of the time from a request to its reply.
pub(super) struct RoundTrip {
    mean: Duration,
    deviation: Duration,
    timeout: Duration,
}

impl RoundTrip {
    pub(super) fn new() -> RoundTrip {
        RoundTrip {
            mean: Duration::ZERO,
            deviation: UNMEASURED / 4,
            timeout: UNMEASURED,
        }
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Records the time of a request that was sent once.
    pub(super) fn measure(&mut self, time: Duration) {
        self.deviation = (self.deviation * 3 + self.mean.abs_diff(time)) / 4;
        self.mean = (self.mean * 7 + time) / 8;
        self.timeout = (self.mean + self.deviation * 4).clamp(SHORTEST, LONGEST);
    }

    /// Records a request that was repeated. It is unknown which copy was answered, so the timeout
    /// doubles until a request can be measured again (Karn's algorithm).
    pub(super) fn back_off(&mut self) {
        self.timeout = LONGEST.min(self.timeout * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs 100 requests that take this time. Returns how many of them were repeated.
    fn repeated(round_trip: &mut RoundTrip, time: Duration) -> usize {
        let is_repeated = |_: &u32| {
            let is_late = time > round_trip.timeout();
            if is_late {
                round_trip.back_off()
            } else {
                round_trip.measure(time)
            }
            is_late
        };
        (0..100).filter(is_repeated).count()
    }

    #[test]
    fn the_timeout_follows_the_cluster_in_both_directions() {
        let (mut round_trip, ms) = (RoundTrip::new(), Duration::from_millis);
        assert_eq!(repeated(&mut round_trip, ms(1)), 0);
        assert_eq!(round_trip.timeout(), SHORTEST);
        assert_eq!(repeated(&mut round_trip, ms(400)), 7);
        assert!((ms(400)..ms(410)).contains(&round_trip.timeout()));
        assert_eq!(repeated(&mut round_trip, ms(20)), 0);
        assert!((ms(20)..ms(21)).contains(&round_trip.timeout()));
    }
}
