//! Keeps long searches from delaying the news of a failure.
//!
//! A bug that fails one check often adds a critical section, which multiplies other searches that
//! still pass. So each failure is printed at once, and from then on, the searches that have grown
//! are cancelled. Without a failure they continue, because a correct change can enlarge them too.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use super::{Outcome, Planned, pool};
use crate::output::layout::indented;
use crate::output::words::thousands;
use crate::table::failures::verify_command;
use crate::table::{Failure, Golden, ModelRow};

/// A search has grown once it exceeds this multiple of its stored count.
const GROWTH: u64 = 4;

/// A search of up to this size never counts as grown, because cancelling it would save little time.
const MIN_LIMIT: u64 = 5_000;

/// How many lines of a failure's message are printed during the run. One bug can fail many checks.
const MESSAGE_LINES: usize = 4;

/// Watches the checks of one run of `cargo verify`.
pub struct Supervisor {
    stored: Golden,
    has_failed: AtomicBool,
    cancelled: Mutex<BTreeSet<String>>,
    print: Box<dyn Fn(&str) + Send + Sync>,
}

impl Supervisor {
    /// Creates a supervisor that prints to stderr. It never cancels a check that has no count in
    /// `stored`.
    pub fn new(stored: Golden) -> Supervisor {
        Supervisor {
            stored,
            has_failed: AtomicBool::new(false),
            cancelled: Mutex::default(),
            print: Box::new(pool::print),
        }
    }

    /// Runs `check`. Returns `None` if `stop` or this supervisor cancelled it.
    pub(super) fn run(
        &self,
        check: &Planned,
        progress: &dyn Fn(u64),
        stop: &dyn Fn() -> bool,
    ) -> Option<Outcome> {
        let name = &check.row.name;
        let (stored, has_grown) = (self.stored.count(name), Cell::new(false));
        let progress = |count| {
            if let Some(stored) = stored
                && count > stored.saturating_mul(GROWTH).max(MIN_LIMIT)
                && !has_grown.replace(true)
            {
                let (count, stored) = (thousands(count), thousands(stored));
                (self.print)(&format!(
                    "{name} has grown: {count} searched so far, {stored} expected."
                ));
            }
            progress(count);
        };
        let must_cancel = || has_grown.get() && self.has_failed.load(Ordering::Relaxed);
        let Some(outcome) = check.run(&progress, &|| stop() || must_cancel()) else {
            if must_cancel() {
                (self.print)(&format!(
                    "{name} is cancelled, because another check has failed."
                ));
                let mut names = self
                    .cancelled
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner);
                names.insert(name.clone());
            }
            return None;
        };
        if let Some(failure) = &outcome.row.failure {
            (self.print)(&announcement(&outcome.row, failure));
            self.has_failed.store(true, Ordering::Relaxed);
        }
        Some(outcome)
    }

    /// The names of the cancelled searches, in alphabetical order.
    pub fn into_cancelled(self) -> Vec<String> {
        let names = self.cancelled.into_inner();
        Vec::from_iter(names.unwrap_or_else(PoisonError::into_inner))
    }
}

/// Formats a failure briefly, with the command that shows it in full.
fn announcement(row: &ModelRow, failure: &Failure) -> String {
    let mut lines = failure.message.trim().lines();
    let mut start = Vec::from_iter(lines.by_ref().take(MESSAGE_LINES));
    start.extend(lines.next().map(|_| "..."));
    let message = indented(&start.join("\n"));
    format!("FAILED: {}\n{message}\n{}", row.name, verify_command(row))
}

#[cfg(all(test, unix))]
mod tests;
