//! Runs tests on several threads, and takes their results in the order of the list.

use std::cell::{Cell, RefCell};
use std::panic;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Once, OnceLock};
use std::thread;
use std::time::Duration;

use biglock_small_loom::support::locked;

use crate::list::{Body, Test};
use crate::options::Options;
use crate::search::{Depth, Progress, Search};

/// An execution takes about a millisecond. One that takes this many seconds never ends.
const PATIENCE: usize = 20;

thread_local! {
    /// The job whose model this thread is searching.
    static SEARCHED: Cell<Option<&'static Job>> = const { Cell::new(None) };
    /// The panic of a test without a model.
    static FIRST_PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// A test that has ended.
pub(crate) struct Outcome {
    pub(crate) test: &'static Test,
    pub(crate) progress: Progress,
    /// The report, if it has failed.
    pub(crate) failure: Option<String>,
}

struct Job {
    test: &'static Test,
    search: Arc<Search>,
    result: OnceLock<Result<(), String>>,
}

/// Returns the outcomes up to the first failure. Later tests may still run until the process ends.
pub(crate) fn until_failure(options: &Options) -> Vec<Outcome> {
    hold_back_panics();
    let jobs = Vec::from_iter(options.tests.iter().map(|test| Job {
        test,
        search: Arc::default(),
        result: OnceLock::new(),
    }));
    let jobs: &'static [Job] = jobs.leak();
    start_workers(jobs, options);
    let mut outcomes = Vec::new();
    for job in jobs {
        let result = job.await_result();
        let progress = std::mem::take(&mut *locked(&job.search.0));
        let (test, failure) = (job.test, report(job.test, result, &progress));
        let has_failed = failure.is_some();
        outcomes.push(Outcome {
            test,
            progress,
            failure,
        });
        if has_failed {
            break;
        }
    }
    outcomes
}

fn start_workers(jobs: &'static [Job], options: &Options) {
    let (next, budget) = (Arc::new(AtomicUsize::new(0)), options.budget);
    for _ in 0..options.threads {
        let (next, main) = (next.clone(), thread::current());
        let work = move || {
            while let Some(job) = jobs.get(next.fetch_add(1, Relaxed)) {
                let result = job.run(budget);
                let result = job.result.get_or_init(|| result);
                main.unpark();
                if result.is_err() {
                    return;
                }
            }
        };
        thread::Builder::new().spawn(work).expect("a thread");
    }
}

impl Job {
    /// Does not return if a model fails; see [`hold_back_panics`].
    fn run(&'static self, budget: usize) -> Result<(), String> {
        match self.test.body {
            Body::Plain(test) => {
                panic::catch_unwind(test).map_err(|_| FIRST_PANIC.take().unwrap_or_default())
            }
            Body::Model(model) => {
                SEARCHED.set(Some(self));
                self.search.run(model, budget);
                SEARCHED.set(None);
                Ok(())
            }
        }
    }

    /// Loom cannot interrupt a thread that loops with the lock, so the main thread watches.
    #[allow(
        clippy::disallowed_methods,
        reason = "a limit that only a hang reaches"
    )]
    fn await_result(&self) -> Result<(), String> {
        static NOTICE: Once = Once::new();
        const SECOND: Duration = Duration::from_secs(1);
        let (mut executions, mut stalled) = (0, 0);
        while stalled < PATIENCE {
            if let Some(result) = self.result.get() {
                return result.clone();
            }
            let start = std::time::Instant::now();
            thread::park_timeout(SECOND);
            // The end of another test also wakes this thread.
            stalled += usize::from(start.elapsed() > SECOND / 2);
            let progress = locked(&self.search.0);
            if progress.executions != executions {
                (executions, stalled) = (progress.executions, 0);
            }
            if progress.depth != Depth::Complete {
                NOTICE.call_once(|| {
                    eprintln!("A search has exceeded its execution budget. This may take minutes.")
                });
            }
        }
        Err("the last thread that ran loops forever, or blocks where loom cannot see it".into())
    }
}

fn report(test: &Test, result: Result<(), String>, progress: &Progress) -> Option<String> {
    let Progress {
        trace, executions, ..
    } = progress;
    match (&test.body, result) {
        (Body::Plain(_), result) => Some(format!(
            "`Raft` breaks figure 2 of the paper. Its rules are in core/raft/src/paper.\n\n\
             Broken: {}",
            trace.explain(&result.err()?)
        )),
        (Body::Model(model), Err(why)) => Some(format!(
            "This must hold: {}.\nExecution {executions}:\n\n{trace}\nBroken: {}",
            model.property,
            trace.explain(&why)
        )),
        (Body::Model(model), Ok(())) => Some(format!(
            "This must hold: {}.\n\n\
             Broken: no execution reaches {:?}, although the scenario calls for it.",
            model.property,
            progress.missed_required_goal(model)?
        )),
    }
}

/// From now on, other threads keep their first panic for the report, and print none.
///
/// A thread whose model has failed stores the result, and then sleeps until the process ends. If it
/// unwound, the model's other threads would be unwound too, outside loom's scheduler. Their use of
/// a lock would then panic again, and abort the process before the report.
fn hold_back_panics() {
    let (print, main) = (panic::take_hook(), thread::current());
    panic::set_hook(Box::new(move |info| {
        if thread::current().id() == main.id() {
            print(info);
        } else if let Some(job) = SEARCHED.get() {
            job.result.get_or_init(|| Err(info.to_string()));
            main.unpark();
            loop {
                thread::park();
            }
        } else {
            FIRST_PANIC.set(FIRST_PANIC.take().or_else(|| Some(info.to_string())));
        }
    }));
}
