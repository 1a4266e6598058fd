//! Merges the results of the two searches that model-check a user's code.
//!
//! The normal search treats a critical section and the code after it as one atomic step. A second,
//! *finer* search samples additional context switches. A user's check may rely on the normal
//! search's atomicity, because it is documented. So a failure in the finer search only adds a
//! caveat to the verdict, unless the user has made it fatal with `Check::strict`.

use super::{NO_PROGRESS, Outcome, Planned, pool};

const BLOCKED: &str = "the finer search ends early, because a thread polls or blocks on std: wait \
    in a `Monitor` instead";

impl Planned {
    /// Runs the finer search if it applies to this check, and merges its result into `outcome`.
    /// Returns `None` if `stop` cancelled the search.
    pub(super) fn refine(
        &self,
        mut outcome: Outcome,
        progress: &dyn Fn(u64),
        stop: &dyn Fn() -> bool,
    ) -> Option<Outcome> {
        let is_wanted = match self.finds {
            Some(_) => self.is_strict,
            None => outcome.row.passed(),
        };
        outcome.places.finer_budget.take_if(|_| !is_wanted);
        let Some(budget) = outcome.places.finer_budget else {
            return Some(outcome);
        };
        let run = |is_scripted| self.outcome(&self.run.finer(budget, is_scripted), progress, stop);
        let mut finer = run(outcome.places.moves_clocks)?;
        if finer.places.moves_clocks && !outcome.places.moves_clocks {
            finer = run(true)?;
        }
        outcome.row.seconds += finer.row.seconds;
        if finer.row.exhausted {
            return Some(outcome);
        }
        let failure = finer.row.failure.as_ref();
        let hangs = failure.is_some_and(|failure| failure.message.contains(NO_PROGRESS));
        let is_blocked = hangs || finer.places.needs_plain_search;
        let limit = match (is_blocked, self.is_strict) {
            (true, true) => BLOCKED.into(),
            (true, false) => {
                pool::print(&format!("{}: {BLOCKED}.", self.row.name));
                outcome.places.finer_budget = None;
                return Some(outcome);
            }
            (false, true) => {
                finer.row.seconds = outcome.row.seconds;
                finer.places.finer_budget = Some(budget);
                return Some(finer);
            }
            (false, false) => limit(&finer),
        };
        let executions = outcome.row.searched.count();
        outcome.row.bounds.insert(limit, executions);
        Some(outcome)
    }
}

/// Formats a failure of the finer search as a one-line caveat for the verdict.
fn limit(finer: &Outcome) -> String {
    let failure = finer.row.failure.as_ref();
    let message = failure.map_or("", |failure| match &failure.drawing {
        Some(drawing) => &drawing.broken,
        None => &failure.message,
    });
    let message = Vec::from_iter(message.split_whitespace()).join(" ");
    format!(
        "the finer search fails with \"{message}\": `Check::strict` makes that a failure with a \
         diagram"
    )
}
