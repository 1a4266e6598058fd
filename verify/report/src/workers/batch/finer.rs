//! Merges the results of the two searches that model-check a user's code.
//!
//! The normal search treats a critical section and the code after it as one atomic step. A second,
//! *finer* search samples additional context switches. A failure in either search fails the check.

use super::{NO_PROGRESS, Outcome, Planned};

const BLOCKED: &str = "the finer search ends early, because a thread polls or blocks on std: wait \
    in a `Monitor` instead";
const SKIPPED: &str = "`Check::without_finer_search` turns off the finer search";

impl Planned {
    /// Runs the finer search if it applies to this check, and merges its result into `outcome`.
    /// Returns `None` if `stop` cancelled the search.
    pub(super) fn refine(
        &self,
        mut outcome: Outcome,
        progress: &dyn Fn(u64),
        stop: &dyn Fn() -> bool,
    ) -> Option<Outcome> {
        // If no search has found an expected failure yet, the finer search still may.
        let is_wanted = self.finds.is_some() || outcome.row.passed();
        let Some(budget) = outcome.places.finer_budget.take().filter(|_| is_wanted) else {
            return Some(outcome);
        };
        let executions = outcome.row.searched.count();
        if self.skips_finer_search {
            outcome.row.bounds.insert(SKIPPED.into(), executions);
            return Some(outcome);
        }
        let run = |is_scripted| self.outcome(&self.run.finer(budget, is_scripted), progress, stop);
        let mut finer = run(outcome.places.moves_clocks)?;
        if finer.places.moves_clocks && !outcome.places.moves_clocks {
            finer = run(true)?;
        }
        let seconds = outcome.row.seconds + finer.row.seconds;
        let failure = finer.row.failure.as_ref();
        let hangs = failure.is_some_and(|failure| failure.message.contains(NO_PROGRESS));
        if hangs || finer.places.needs_plain_search {
            outcome.row.bounds.insert(BLOCKED.into(), executions);
        } else if !finer.row.exhausted {
            outcome = finer;
        }
        (outcome.row.seconds, outcome.places.finer_budget) = (seconds, Some(budget));
        Some(outcome)
    }
}
