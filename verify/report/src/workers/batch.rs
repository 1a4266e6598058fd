//! Runs the selected checks, each in its own process, and can stop early after a failure.

mod finer;
mod queue;
mod supervisor;

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};

use super::process::{NO_PROGRESS, stall_limit};
use super::search_runner::{finished_line, row_of};
use super::{Ended, Run, WorkerMessage, pool};
use crate::output::words::many;
use crate::table::failures::Outcome;
use crate::table::{Failure, ModelRow, Searched};
use queue::{Order, Queue};

pub use supervisor::Supervisor;

/// A check that is ready to run.
#[non_exhaustive]
pub struct Planned {
    /// The check's result row, with no results filled in yet.
    pub row: ModelRow,
    run: Run,
    /// The estimated run time, measured in loom executions.
    pub cost: u64,
    /// For a deliberately broken check, text that its failure message must contain.
    finds: Option<&'static str>,
    /// Whether the user has turned off the follow-up ("finer") search, which samples extra context
    /// switches.
    pub skips_finer_search: bool,
}

impl Planned {
    /// A check of unknown cost.
    pub fn new(row: ModelRow, run: Run, finds: Option<&'static str>) -> Planned {
        Planned {
            row,
            run,
            cost: 0,
            finds,
            skips_finer_search: false,
        }
    }

    /// Runs all searches of this check. Returns `None` if `stop` cancelled them.
    fn run(&self, progress: &dyn Fn(u64), stop: &dyn Fn() -> bool) -> Option<Outcome> {
        let outcome = self.search(progress, stop)?;
        self.refine(outcome, progress, stop)
    }

    fn search(&self, progress: &dyn Fn(u64), stop: &dyn Fn() -> bool) -> Option<Outcome> {
        let outcome = self.outcome(&self.run, progress, stop)?;
        // A deliberately broken program can fail in several ways, and the search order decides
        // which failure is found first. After an unexpected failure, retry without preemption
        // bounds or delayed replies. That changes the order, so the expected failure may come
        // first.
        let failure = outcome.row.failure.as_ref();
        let is_other = |it: &Failure| it.drawing.is_some() && !it.message.contains(NO_PROGRESS);
        if self.finds.is_some()
            && let Some(Failure { message, .. }) = failure.filter(|it| is_other(it))
            && let Some(plain) = self.run.plain()
        {
            let name = &self.row.name;
            pool::print(&format!(
                "{name}: {message}\nA search in another order follows."
            ));
            let again = self.outcome(&plain, progress, stop)?;
            return Some(if again.row.passed() { again } else { outcome });
        }
        Some(outcome)
    }

    fn outcome(
        &self,
        run: &Run,
        progress: &dyn Fn(u64),
        stop: &dyn Fn() -> bool,
    ) -> Option<Outcome> {
        let done = Cell::new(0);
        let progress = |count| {
            done.set(count);
            progress(count);
        };
        let blank = self.row.clone();
        let (ended, mut places) = match run.watch(progress, stop, stall_limit()) {
            Ok(ended) => ended?,
            Err(e) => return Some(row_of(blank, Err(e)).into()),
        };
        let mut row = if blank.is_sample() {
            // A simulator test's stderr is shown as its diagram, so do not also show it as output.
            places.output.clear();
            sampled(blank, ended, done.get())
        } else {
            row_of(blank, Ok(ended))
        };
        if let Some(threads) = places.threads {
            // Report the observed number of threads instead of the declared number.
            row.sizes = many(threads.max(1) as u64, "thread");
        }
        row.bounds.append(&mut places.limits);
        if let Some(part) = self.finds {
            row.expect(part);
        }
        if let Some(failure) = &mut row.failure {
            let notes = places.causes.iter().flat_map(|cause| ["\nNote: ", cause]);
            failure.message.extend(notes);
        }
        if row.level == "checker" {
            // Drop the diagram of a checker self-test, because it would only repeat the message.
            for failure in [&mut row.failure, &mut row.found].into_iter().flatten() {
                (failure.diagram, failure.drawing) = (None, None);
            }
        }
        Some(Outcome { row, places })
    }
}

/// Fills in the row of a simulator test. `passed` is the number of seeds that passed.
fn sampled(mut row: ModelRow, ended: Ended, passed: u64) -> ModelRow {
    row.seconds = ended.took.as_secs_f64();
    row.searched = Searched::of(passed, None);
    let (message, diagram) = match ended.said {
        Some(WorkerMessage::Found { .. }) => return row,
        // The simulator prints each server's last events to stderr, which serves as the diagram.
        Some(WorkerMessage::Broke { message, .. }) => (message, Some(ended.stderr)),
        _ => (format!("no result:\n{}", ended.stderr), None),
    };
    row.failure = Some(Failure {
        message: format!("seed {}: {message}", row.next_seed()),
        diagram,
        drawing: None,
    });
    row
}

/// Runs checks in parallel, and cancels the remaining checks when the run must stop early.
#[derive(Default)]
pub struct Batch {
    /// Suppresses the line that is normally printed when a check finishes.
    quiet: bool,
    fail_fast: bool,
    stop: AtomicBool,
}

impl Batch {
    /// Creates a batch. With `fail_fast`, the shortest checks start first and the first failure
    /// ends the batch. Otherwise the longest checks start first, so that no core is idle at the
    /// end.
    pub fn new(quiet: bool, fail_fast: bool) -> Batch {
        Batch {
            quiet,
            fail_fast,
            ..Batch::default()
        }
    }

    /// Runs up to `at_once` checks at a time, and returns their outcomes in the order of `checks`.
    /// If the batch stops early, the unfinished checks are omitted.
    pub fn run(&self, checks: &[Planned], at_once: usize) -> Vec<Outcome> {
        self.run_with(checks, at_once, None)
    }

    /// Like [`Batch::run`]. With a `supervisor`, one worker starts with the shortest checks, and
    /// the searches that the supervisor cancels are omitted too.
    pub fn run_with(
        &self,
        checks: &[Planned],
        at_once: usize,
        supervisor: Option<&Supervisor>,
    ) -> Vec<Outcome> {
        let names: Vec<&str> = checks.iter().map(|check| &check.row.name[..]).collect();
        let order = match supervisor {
            _ if self.fail_fast => Order::ShortestFirst,
            Some(_) => Order::BothEnds,
            None => Order::LongestFirst,
        };
        let stop = || self.stop.load(Ordering::Relaxed);
        let job = |_, at: usize, progress: &dyn Fn(u64)| {
            let outcome = match supervisor {
                Some(supervisor) => supervisor.run(&checks[at], progress, &stop)?,
                None => checks[at].run(progress, &stop)?,
            };
            // Stop after a hang even without `fail_fast`. A bug that hangs one check usually hangs
            // many, and each of them would wait for the full timeout.
            if let Some(failure) = &outcome.row.failure
                && (self.fail_fast || failure.message.contains(NO_PROGRESS))
            {
                self.stop.store(true, Ordering::Relaxed);
            }
            Some(outcome)
        };
        let finished = |outcome: &Option<Outcome>| match outcome {
            Some(outcome) if !self.quiet => finished_line(&outcome.row),
            _ => String::new(),
        };
        let costs = Vec::from_iter(checks.iter().map(|check| check.cost));
        let queue = Queue::new(&costs, order);
        let next = |worker| queue.next(worker);
        let outcomes = pool::spread_by_cost((&names, &costs), at_once, next, job, finished);
        outcomes.into_iter().flatten().collect()
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::time::Duration;

    use super::*;

    pub(super) const HOLDS: &str =
        r#"echo '{"Found":{"executions":1,"exhausted":true,"goals":{}}}'"#;
    const BLOCKS: &str = "exec sleep 100";

    pub(super) fn check(name: &str, cost: u64, script: &str) -> Planned {
        let row = ModelRow::new(name, "threads", "it holds", String::new());
        Planned {
            cost,
            ..Planned::new(row, Run::script(script), None)
        }
    }

    fn ran(checks: &[Planned], fail_fast: bool, at_once: usize) -> Vec<String> {
        let outcomes = Batch::new(true, fail_fast).run(checks, at_once);
        outcomes
            .into_iter()
            .map(|outcome| outcome.row.name)
            .collect()
    }

    #[test]
    fn fail_fast_runs_the_cheapest_until_one_fails() {
        let checks = [
            check("a", 3, HOLDS),
            check("b", 2, "exit"),
            check("c", 1, HOLDS),
        ];
        assert_eq!(ran(&checks, true, 1), ["b", "c"]);
        assert_eq!(ran(&checks, false, 1), ["a", "b", "c"]);
    }

    #[test]
    fn fail_fast_ends_running_checks() {
        let checks = [check("a", 1, BLOCKS), check("b", 2, "exit")];
        assert_eq!(ran(&checks, true, 2), ["b"]);
    }

    #[test]
    fn a_process_without_progress_fails() {
        let check = check("a", 1, BLOCKS);
        let ended = check.run.watch(|_| (), &|| false, Duration::from_secs(1));
        let row = row_of(check.row, Ok(ended.unwrap().unwrap().0));
        // The message names the configured limit, without the child's grace period.
        let message = row.failure.unwrap().message;
        assert!(
            message.contains(&format!("{NO_PROGRESS} for 1 s")),
            "{message}"
        );
    }

    #[test]
    fn a_hang_ends_the_batch() {
        let hangs = format!("echo '{NO_PROGRESS}' >&2");
        assert_eq!(
            ran(&[check("a", 2, &hangs), check("b", 1, HOLDS)], false, 1),
            ["a"]
        );
    }

    #[test]
    fn places_reach_the_parent() {
        let places =
            r#"{"reached":[{"file":"a.rs","line":7,"column":1}],"sections":[],"blocked":[]}"#;
        let checks = [check(
            "a",
            1,
            &format!("echo '{places}'; echo noise; {HOLDS}"),
        )];
        let outcome = &Batch::new(true, false).run(&checks, 1)[0];
        assert!(outcome.row.passed());
        assert_eq!(outcome.places.reached[0].to_string(), "a.rs:7");
    }

    #[test]
    fn a_sample_is_not_exhausted_and_names_the_seed_of_a_crash() {
        let checks = [HOLDS, r#"echo '{"Progress":2}'"#].map(|script| {
            let mut check = check("kv::basic", 1, script);
            check.row.level = "simulation".into();
            check.row.bounds.insert("from".into(), 5);
            check
        });
        let outcomes = Batch::new(true, false).run(&checks, 1);
        assert!(outcomes[0].row.passed() && !outcomes[0].row.exhausted);
        let repeat = crate::table::failures::verify_command(&outcomes[1].row);
        assert!(repeat.ends_with("cargo verify labs kv::basic --exact --seeds 7"));
        assert!(!outcomes[1].row.passed());
    }
}
