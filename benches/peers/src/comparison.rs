//! Measures another library and Biglock alternately, under the same load.

use std::time::Duration;

use biglock_benches::support::statistics::Turns;

use crate::MeasuredCluster;

/// Starts a cluster.
pub type Start = fn() -> Box<dyn MeasuredCluster>;

/// After this many commands a new cluster replaces the old one. These clusters do not compact their
/// logs, which would fill the memory.
const MAX_COMMANDS: u64 = 500_000;

/// A run counts as a sample only if it has at least `MIN_WINDOWS × in_flight` commands. In a
/// shorter run, the time to fill and drain the pipeline would distort the throughput.
const MIN_WINDOWS: u64 = 8;

/// The minimum number of samples in a comparison. With `--quick`, criterion may stop too early, so
/// `Comparison::finish` takes the missing samples, each of at least [`MIN_COMMANDS`] commands.
const MIN_SAMPLES: usize = 3;
const MIN_COMMANDS: u64 = 2000;

/// The maximum number of samples that one comparison keeps.
const MAX_SAMPLES: usize = 10_000;

/// A cluster that is replaced after [`MAX_COMMANDS`].
struct RenewedCluster {
    start: Start,
    running: Option<Box<dyn MeasuredCluster>>,
    committed: u64,
}

impl RenewedCluster {
    /// Stores the `start` function. No cluster is started until the first call of `commit`.
    fn new(start: Start) -> RenewedCluster {
        RenewedCluster {
            start,
            running: None,
            committed: 0,
        }
    }

    /// As [`MeasuredCluster::commit`]. The time excludes the start of a cluster.
    fn commit(&mut self, commands: u64, in_flight: usize) -> Duration {
        if self.committed + commands > MAX_COMMANDS {
            self.running = None;
            self.committed = 0;
        }
        self.committed += commands;
        let running = self.running.get_or_insert_with(self.start);
        running.commit(commands, in_flight)
    }
}

/// A cluster of another library (the *peer*), a Biglock cluster, and their throughput samples.
pub struct Comparison {
    peer: RenewedCluster,
    biglock: RenewedCluster,
    in_flight: usize,
    /// The throughput of each pair of runs, in commands per second: `(Biglock, peer)`.
    rates: Vec<(f64, f64)>,
}

impl Comparison {
    /// Creates a comparison. Neither cluster is started until the first call of `commit`.
    pub fn new(peer: Start, biglock: Start, in_flight: usize) -> Comparison {
        Comparison {
            peer: RenewedCluster::new(peer),
            biglock: RenewedCluster::new(biglock),
            in_flight,
            rates: Vec::new(),
        }
    }

    /// Commits `commands` commands on the other library's cluster, and then on Biglock's. Returns
    /// the time that the other library took.
    ///
    /// The two runs are back to back, so that a temporary slowdown of the machine affects both.
    pub fn commit(&mut self, commands: u64) -> Duration {
        let peer = self.peer.commit(commands, self.in_flight);
        let biglock = self.biglock.commit(commands, self.in_flight);
        if commands >= self.shortest_sample() && self.rates.len() < MAX_SAMPLES {
            let rate = |took: Duration| commands as f64 / took.as_secs_f64();
            self.rates.push((rate(biglock), rate(peer)));
        }
        peer
    }

    /// Takes more samples if there are too few, and stops both clusters. Returns the median
    /// commands per second: Biglock's in `measured`, and the other library's in `reference`.
    pub fn finish(mut self) -> Turns {
        for _ in self.rates.len()..MIN_SAMPLES {
            self.commit(self.shortest_sample().max(MIN_COMMANDS));
        }
        Turns::of(self.rates).expect("samples")
    }

    fn shortest_sample(&self) -> u64 {
        MIN_WINDOWS * self.in_flight as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A fake cluster in which each command takes the given number of microseconds.
    struct Steady(u64);

    impl MeasuredCluster for Steady {
        fn commit(&mut self, commands: u64, _: usize) -> Duration {
            Duration::from_micros(commands * self.0)
        }
    }

    #[test]
    fn a_comparison_that_ends_after_one_command_has_samples() {
        for in_flight in [1, 64, 256, 1000] {
            let mut comparison =
                Comparison::new(|| Box::new(Steady(4)), || Box::new(Steady(2)), in_flight);
            comparison.commit(1);
            let rates = comparison.finish();
            assert_eq!((rates.count, rates.ratio()), (MIN_SAMPLES, 2.0));
        }
    }
}
