//! Runs a simulated test with successive seeds until it finds the planted bug.
//!
//! A bug's page does not name a seed, because any change to the node or the simulator changes what
//! each seed does.

use std::ops::RangeInclusive;

/// The highest seed to try. If no seed up to this one finds the bug, the test has missed it.
pub(super) const LAST_SEED: u64 = 1_000;

/// The search gives up after this many failures that lack the expected message, because the message
/// on the bug's page is then probably wrong.
const MAX_OTHER_FAILURES: usize = 20;

/// The result of running a test over a range of seeds. The test stops at the first failing seed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Ended {
    Passed,
    /// The test failed with this output.
    Failed(String),
    /// The test reported neither a pass nor a failure. Holds everything that Cargo printed.
    WithoutResult(String),
}

/// Looks for a seed with which `test` fails and prints `says`. After an unrelated failure, calls
/// `run` again with the remaining seeds. If no failure matches, returns the first unrelated
/// failure, or `Passed` if there was none.
pub(super) fn search(
    test: &str,
    says: &str,
    mut run: impl FnMut(RangeInclusive<u64>) -> Result<Ended, String>,
) -> Result<Ended, String> {
    let (mut first, mut others) = (1, Vec::new());
    while first <= LAST_SEED && others.len() < MAX_OTHER_FAILURES {
        match run(first..=LAST_SEED)? {
            Ended::Failed(output) if !output.contains(says) => {
                first = failed_seed(test, &output).map_or(u64::MAX, |seed| seed.max(first) + 1);
                others.push(output);
            }
            Ended::Passed => break,
            ended => return Ok(ended),
        }
    }
    Ok(others
        .into_iter()
        .next()
        .map_or(Ended::Passed, Ended::Failed))
}

/// Extracts the failing seed from the output of `test`.
pub(super) fn failed_seed(test: &str, output: &str) -> Option<u64> {
    let (_, rest) = output.rsplit_once(&format!("{test} failed with seed "))?;
    rest.split([';', ':']).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn output(seed: u64, message: &str) -> String {
        format!("FAILED: {message}\na::b failed with seed {seed}; to repeat it:")
    }

    /// Runs the search on a fake test that fails for the given (seed, message) pairs. Returns the
    /// result and how many times the test was started.
    fn search_in(failures: &[(u64, &str)]) -> (Ended, usize) {
        let mut runs = 0;
        let ended = search("a::b", "wanted", |seeds| {
            runs += 1;
            let failure = failures.iter().find(|(seed, _)| seeds.contains(seed));
            Ok(failure.map_or(Ended::Passed, |&(seed, message)| {
                Ended::Failed(output(seed, message))
            }))
        });
        (ended.unwrap(), runs)
    }

    #[test]
    fn the_search_passes_over_failures_for_another_reason() {
        let failures = [(3, "other"), (4, "other"), (LAST_SEED, "wanted")];
        let found = Ended::Failed(output(LAST_SEED, "wanted"));
        assert_eq!(search_in(&failures), (found, 3));
    }

    #[test]
    fn the_search_ends_at_its_bound() {
        assert_eq!(search_in(&[(LAST_SEED + 1, "wanted")]), (Ended::Passed, 1));
        let other = Ended::Failed(output(7, "other"));
        assert_eq!(search_in(&[(7, "other"), (LAST_SEED, "last")]), (other, 2));
    }

    #[test]
    fn a_test_that_always_fails_for_another_reason_is_given_up() {
        let failures = Vec::from_iter((1..=LAST_SEED).map(|seed| (seed, "other")));
        let first = Ended::Failed(output(1, "other"));
        assert_eq!(search_in(&failures), (first, MAX_OTHER_FAILURES));
    }
}
