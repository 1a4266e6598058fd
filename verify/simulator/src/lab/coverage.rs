//! Collects which pairs of features and faults occurred together in the randomised (swarm) tests,
//! and reports the pairs that no run covered.

use std::cell::Cell;
use std::fmt;

use crate::pairs::Pairs;

/// With at least this many swarm runs, a pair of features or faults that never occurred together is
/// a failure.
const LONG_RUN: u64 = 3000;

/// How many missing pairs the report lists if there were fewer than `LONG_RUN` runs.
const LISTED: usize = 10;

/// The pairs of features and faults that occurred together in a set of swarm runs.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
pub struct Coverage {
    runs: u64,
    pairs: Pairs,
}

thread_local! {
    /// The coverage collected on this thread. Test functions have no return value, so they record
    /// it here.
    static OF_THREAD: Cell<Coverage> = Cell::default();
}

impl Coverage {
    /// Adds the pairs of a successful run to this thread's coverage.
    pub(super) fn record(pairs: Pairs) {
        let mut all = OF_THREAD.get();
        all.add(&Coverage { runs: 1, pairs });
        OF_THREAD.set(all);
    }

    /// Returns this thread's coverage, and resets it.
    pub(super) fn take() -> Coverage {
        OF_THREAD.take()
    }

    pub(super) fn add(&mut self, other: &Coverage) {
        self.runs += other.runs;
        self.pairs.add(&other.pairs);
    }

    /// Whether there was no swarm run.
    pub(super) fn is_empty(&self) -> bool {
        self.runs == 0
    }

    /// Whether a pair is still missing after at least `LONG_RUN` runs, which suggests that the
    /// swarm tests cannot produce it.
    pub fn has_gap(&self) -> bool {
        self.runs >= LONG_RUN && !self.pairs.missing().is_empty()
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (missing, all) = (self.pairs.missing(), Pairs::ALL);
        let found = all - missing.len();
        write!(f, "{found} of {all} pairs of features and faults occurred")?;
        if missing.is_empty() {
            return write!(f, ".");
        }
        write!(f, "; {LONG_RUN} swarm runs must have all. Never together:")?;
        let listed = if self.has_gap() { all } else { LISTED };
        for (one, other) in missing.iter().take(listed) {
            write!(f, "\n    {one}, and {other}")?;
        }
        match missing.len().saturating_sub(listed) {
            0 => Ok(()),
            more => write!(f, "\n    and {more} more"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_run_fails_for_missing_pairs_and_it_names_all() {
        for _ in 1..LONG_RUN {
            Coverage::record(Pairs::default());
        }
        let mut coverage = Coverage::take();
        assert!(!coverage.has_gap());
        assert_eq!(coverage.to_string().lines().count(), LISTED + 2);
        Coverage::record(Pairs::default());
        coverage.add(&Coverage::take());
        assert!(coverage.has_gap());
        assert_eq!(coverage.to_string().lines().count(), Pairs::ALL + 1);
    }
}
