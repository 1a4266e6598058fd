//! Runs simulated tests over a range of seeds on several threads, for `cargo verify labs` and the
//! `soak` example.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use super::failure::{attempt, silence_panics};
use super::log::print_log;
use super::{Test, how_to_repeat};

/// A failed run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failed {
    /// The test.
    pub name: &'static str,
    /// The seed.
    pub seed: u64,
    /// The panic message.
    pub message: String,
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failed {
            name,
            seed,
            message,
        } = self;
        write!(f, "{name} failed with seed {seed}: {message}")
    }
}

/// Runs all `tests` with each seed in turn, on `at_once` threads. Stops early if `goes_on` returns
/// false or a test fails.
///
/// Calls `ended` after each successful run. For the first failure, prints the test's last events
/// and the command to reproduce it to standard error.
///
/// # Errors
/// The first failure.
pub fn run_seeds(
    tests: &[&Test],
    seeds: RangeInclusive<u64>,
    at_once: usize,
    goes_on: impl Fn() -> bool + Sync,
    ended: impl Fn() + Sync,
) -> Result<(), Failed> {
    let ran = run_until(tests, seeds, at_once, Until::FirstFailure, goes_on, ended);
    ran.failures.into_iter().next().map_or(Ok(()), Err)
}

/// The condition on which [`run_until`] stops before its last seed.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// Stop as soon as any test fails.
    FirstFailure,
    /// Stop once every test has failed with `MAX_FAILURES` seeds. A test that reaches this limit
    /// earlier is skipped while the others continue.
    AllHaveFailed,
}

/// Once a test has failed with this many seeds, its remaining seeds are skipped.
#[doc(hidden)]
pub const MAX_FAILURES: usize = 20;

/// The result of [`run_until`].
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct Ran {
    /// The failed runs, in the order in which they ended.
    pub failures: Vec<Failed>,
}

impl Ran {
    /// Whether all runs passed.
    pub fn passed(&self) -> bool {
        self.failures.is_empty()
    }

    /// The seeds with which this test has failed, in ascending order.
    pub fn seeds_of(&self, test: &Test) -> Vec<u64> {
        let failures = self
            .failures
            .iter()
            .filter(|failed| failed.name == test.name);
        let mut seeds: Vec<u64> = failures.map(|failed| failed.seed).collect();
        seeds.sort_unstable();
        seeds
    }
}

/// Like [`run_seeds`], but `until` decides when failures stop the run. A test's first failure is
/// printed with a diagram of its last events, and later failures as a single line each.
#[doc(hidden)]
pub fn run_until(
    tests: &[&Test],
    seeds: RangeInclusive<u64>,
    at_once: usize,
    until: Until,
    goes_on: impl Fn() -> bool + Sync,
    ended: impl Fn() + Sync,
) -> Ran {
    print_log();
    let (next, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let ran = Mutex::new(Ran::default());
    let lock = || ran.lock().expect("no thread panics here");
    let is_given_up = |ran: &Ran, test: &Test| ran.seeds_of(test).len() >= MAX_FAILURES;
    let many = tests.len() as u64;
    let work = || {
        silence_panics();
        while !is_over.load(Ordering::Relaxed) && goes_on() {
            let number = next.fetch_add(1, Ordering::Relaxed);
            let seed = seeds.start().checked_add(number / many);
            let Some(seed) = seed.filter(|seed| seeds.contains(seed)) else {
                break;
            };
            let test = tests[usize::try_from(number % many).unwrap_or(0)];
            if is_given_up(&lock(), test) {
                continue;
            }
            let Err(failure) = attempt(test, seed) else {
                ended();
                continue;
            };
            // Use the failure's own name and seed, because it may come from a test nested in
            // `test`.
            let (name, seed, mut ran) = (failure.name, failure.seed, lock());
            let known = ran.seeds_of(&Test { name, ..*test });
            match until {
                _ if known.contains(&seed) => continue,
                Until::FirstFailure if !ran.failures.is_empty() => break,
                Until::FirstFailure => failure.print(&how_to_repeat(name, seed)),
                Until::AllHaveFailed if known.is_empty() => failure.print(""),
                Until::AllHaveFailed => eprint!("{}", failure.line()),
            }
            let message = failure.message;
            ran.failures.push(Failed {
                name,
                seed,
                message,
            });
            let ends =
                until == Until::FirstFailure || tests.iter().all(|test| is_given_up(&ran, test));
            is_over.store(ends, Ordering::Relaxed);
        }
    };
    thread::scope(|scope| {
        for _ in 0..at_once.max(1) {
            scope.spawn(work);
        }
    });
    ran.into_inner().expect("no thread panics here")
}
