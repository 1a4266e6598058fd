//! Decides when to warn that the node is overloaded. It does no I/O.

use std::time::Duration;

use biglock::Time;

/// With fewer waiting requests than this, even a slow node does not count as overloaded.
const MANY: usize = 300;

/// The node warns of overload only if at least `MANY` requests are waiting for a whole `PERIOD`.
/// The queue may dip below that length for up to `GAP` at a time.
const PERIOD: Duration = Duration::from_secs(5);
const GAP: Duration = Duration::from_secs(2);

/// A warning requires at least this queueing delay, estimated as `mean queue length / throughput`.
const SLOW: Duration = Duration::from_millis(200);

/// After a warning, the node must be free of overload for this long before it warns again.
const CALM: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct LoadWatch {
    period: Option<Period>,
    silent_until: Time,
}

#[derive(Default)]
struct Period {
    begun: Time,
    /// The last time at which at least `MANY` requests were waiting.
    latest: Time,
    served: u64,
    /// The sum of the queue lengths seen by the served requests. `waiting / served` is the mean.
    waiting: u64,
}

impl LoadWatch {
    /// Records the load in one iteration of the receiver loop. Returns the mean number of waiting
    /// requests if a warning is due.
    pub(super) fn record(&mut self, now: Time, served: usize, waiting: usize) -> Option<u64> {
        self.period.take_if(|period| now > period.latest + GAP);
        if waiting >= MANY {
            let new = Period {
                begun: now,
                ..Period::default()
            };
            self.period.get_or_insert(new).latest = now;
        }
        let period = self.period.as_mut()?;
        period.served += served as u64;
        period.waiting += served as u64 * waiting as u64;
        let period = self.period.take_if(|it| it.latest >= it.begun + PERIOD)?;
        let mean = period.waiting.checked_div(period.served)?;
        if now
            .since(period.begun)
            .mul_f64(mean as f64 / period.served as f64)
            < SLOW
        {
            return None;
        }
        (std::mem::replace(&mut self.silent_until, now + CALM) <= now).then_some(mean)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each phase has its seconds, the requests that are served in each, and those that wait.
    fn warnings(phases: &[(usize, usize, usize)]) -> Vec<u64> {
        let iterations = phases
            .iter()
            .flat_map(|&(seconds, rate, waiting)| vec![(rate / 10, waiting); 10 * seconds]);
        let mut watch = LoadWatch::default();
        let record = |((served, waiting), iteration): (_, u64)| {
            watch.record(Time::from_millis(100 * iteration), served, waiting)
        };
        iterations.zip(0..).filter_map(record).collect()
    }

    #[test]
    fn only_a_lasting_overload_causes_a_warning_and_only_one() {
        let (overload, calm) = (
            |seconds| (seconds, 3000, 2000),
            |seconds| (seconds, 3000, 10),
        );
        assert_eq!(warnings(&[overload(600)]), [2000]);
        assert_eq!(warnings(&[overload(6), calm(30), overload(6)]), [2000]);
        assert_eq!(warnings(&[overload(6), calm(60), overload(6)]), [2000; 2]);
        assert!(warnings(&[overload(4), calm(3), overload(4)]).is_empty());
        assert!(warnings(&[(60, 20_000, 1000)]).is_empty(), "a fast node");
        assert!(warnings(&[(60, 100, 256)]).is_empty(), "few clients");
    }
}
