//! Runs jobs in parallel on all cores, and shows their progress on the terminal.

use std::cell::RefCell;
use std::io::IsTerminal;
use std::num::NonZero;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use crossbeam_channel::{RecvTimeoutError, unbounded};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use crate::output::layout;
use crate::output::words::thousands;

/// When stderr is not a terminal, the running jobs are listed after this much time without output.
/// The interval then doubles, up to `MAX_QUIET`, so that a long run does not flood the log.
const QUIET: Duration = Duration::from_secs(10);
const MAX_QUIET: Duration = Duration::from_secs(1_800);

thread_local! {
    /// The shared progress display. Set only on worker threads.
    static LINES: RefCell<Option<MultiProgress>> = const { RefCell::new(None) };
    /// The progress bar of this thread's current job. It must be cleared before the thread exits:
    /// dropping a bar joins its ticker thread, and on Windows a join in a thread-local's destructor
    /// hangs.
    static OWN_LINE: RefCell<Option<ProgressBar>> = const { RefCell::new(None) };
}

/// Runs `work` while the current job's progress bar shows `activity` instead of a count.
#[doc(hidden)]
pub fn with_activity<R>(activity: &'static str, work: impl FnOnce() -> R) -> R {
    let show = |text: &'static str| {
        if let Some(line) = OWN_LINE.with_borrow(Clone::clone) {
            line.set_position(0);
            line.set_message(text);
        }
    };
    show(activity);
    let result = work();
    show("");
    result
}

/// Sets `line` as this thread's progress bar while `job` runs, and clears it even if `job` panics.
fn with_own_line<R>(line: &ProgressBar, job: impl FnOnce() -> R) -> R {
    OWN_LINE.set(Some(line.clone()));
    let result = catch_unwind(AssertUnwindSafe(job));
    OWN_LINE.set(None);
    result.unwrap_or_else(|panic| resume_unwind(panic))
}

/// Prints a message from the current job to stderr, above the progress bars.
pub(super) fn print(text: &str) {
    let print = || eprintln!("{}", layout::wrap(text));
    LINES.with_borrow(|lines| match lines {
        Some(lines) => lines.suspend(print),
        None => print(),
    });
}

/// The default number of jobs at a time: one per core.
pub fn cores() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
}

/// Runs `job` once for each of `names`, on up to `at_once` threads, and shows the progress. The
/// results are returned in the order of `names`.
///
/// `job` receives the worker's number, its own index in `names`, and a progress callback.
/// `finished` returns the line to print when a job ends, or an empty string to print nothing.
pub fn spread<R: Send>(
    names: &[&str],
    at_once: usize,
    unit: &str,
    job: impl Fn(usize, usize, &dyn Fn(u64)) -> R + Sync,
    finished: impl Fn(&R) -> String + Sync,
) -> Vec<R> {
    let started = AtomicUsize::new(0);
    let next = |_| Some(started.fetch_add(1, Relaxed)).filter(|&at| at < names.len());
    spread_in_order(names, at_once, unit, next, job, finished)
}

/// Like [`spread_in_order`], but the overall progress weights each job by its cost. If all costs
/// are zero, the jobs count equally.
pub(super) fn spread_by_cost<R: Send>(
    (names, costs): (&[&str], &[u64]),
    at_once: usize,
    next: impl Fn(usize) -> Option<usize> + Sync,
    job: impl Fn(usize, usize, &dyn Fn(u64)) -> R + Sync,
    finished: impl Fn(&R) -> String + Sync,
) -> Vec<R> {
    let costs = Some(costs).filter(|costs| costs.iter().any(|&cost| cost > 0));
    let screen = Screen::new(names, "searched", costs);
    run_jobs(screen, at_once, next, job, finished)
}

/// Like [`spread`], but the caller decides the order. An idle worker calls `next` with its worker
/// number to get the index of its next job.
#[doc(hidden)]
pub fn spread_in_order<R: Send>(
    names: &[&str],
    at_once: usize,
    unit: &str,
    next: impl Fn(usize) -> Option<usize> + Sync,
    job: impl Fn(usize, usize, &dyn Fn(u64)) -> R + Sync,
    finished: impl Fn(&R) -> String + Sync,
) -> Vec<R> {
    run_jobs(Screen::new(names, unit, None), at_once, next, job, finished)
}

fn run_jobs<R: Send>(
    screen: Screen<'_>,
    at_once: usize,
    next: impl Fn(usize) -> Option<usize> + Sync,
    job: impl Fn(usize, usize, &dyn Fn(u64)) -> R + Sync,
    finished: impl Fn(&R) -> String + Sync,
) -> Vec<R> {
    let names = screen.names;
    if names.is_empty() {
        return Vec::new();
    }
    screen.total.enable_steady_tick(Duration::from_millis(200));
    let (results, done) = unbounded();
    let mut all: Vec<(usize, R)> = Vec::new();
    thread::scope(|scope| {
        for slot in 0..at_once.clamp(1, names.len()) {
            let results = results.clone();
            let (screen, next, job, finished) = (&screen, &next, &job, &finished);
            scope.spawn(move || {
                LINES.set(Some(screen.lines.clone()));
                while let Some(at) = next(slot) {
                    let line = screen.begin(names[at]);
                    let progress = |count| screen.progress(&line, count);
                    let result = with_own_line(&line, || job(slot, at, &progress));
                    let text = finished(&result);
                    screen.end(at, &line, &text);
                    let _ = results.send((at, result, !text.is_empty()));
                }
            });
        }
        drop(results);
        let (mut last_line, mut quiet) = (Duration::ZERO, QUIET);
        loop {
            match done.recv_timeout((last_line + quiet).saturating_sub(screen.total.elapsed())) {
                Ok((at, result, printed)) => {
                    all.push((at, result));
                    if printed {
                        (last_line, quiet) = (screen.total.elapsed(), QUIET);
                    }
                }
                Err(RecvTimeoutError::Timeout) => {
                    screen.remind();
                    (last_line, quiet) = (screen.total.elapsed(), MAX_QUIET.min(quiet * 2));
                }
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
    });
    all.sort_by_key(|&(at, _)| at);
    all.into_iter().map(|(_, result)| result).collect()
}

/// The progress display. On a terminal, each running job has a live progress bar. Otherwise, a
/// plain line is printed when a job finishes.
struct Screen<'a> {
    names: &'a [&'a str],
    /// An estimate of the run time of each job, if there is one.
    costs: Option<&'a [u64]>,
    lines: MultiProgress,
    /// The overall progress bar. It sums the costs of the finished jobs, or counts the jobs if
    /// there are no cost estimates.
    total: ProgressBar,
    ended: AtomicUsize,
    unit: String,
    live: bool,
    /// The progress bars of the running jobs.
    running: Mutex<Vec<ProgressBar>>,
}

impl<'a> Screen<'a> {
    fn new(names: &'a [&'a str], unit: &str, costs: Option<&'a [u64]>) -> Screen<'a> {
        let (length, template) = match costs {
            Some(costs) => (costs.iter().sum(), "{bar:30} about {percent}%  {elapsed}"),
            None => (names.len() as u64, "{bar:30} {pos}/{len}  {elapsed}"),
        };
        let lines = MultiProgress::new();
        let total = lines.add(ProgressBar::new(length));
        total.set_style(style(template));
        Screen {
            names,
            costs,
            lines,
            total,
            ended: AtomicUsize::new(0),
            unit: unit.into(),
            live: std::io::stderr().is_terminal(),
            running: Mutex::default(),
        }
    }

    fn begin(&self, name: &str) -> ProgressBar {
        let line = self
            .lines
            .insert_before(&self.total, ProgressBar::new_spinner());
        line.set_style(style("{spinner} {prefix:32} {elapsed:>3} {wide_msg}"));
        line.set_prefix(name.to_string());
        line.enable_steady_tick(Duration::from_millis(200));
        self.running().push(line.clone());
        line
    }

    fn running(&self) -> MutexGuard<'_, Vec<ProgressBar>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prints the list of running jobs. Does nothing if stderr is a terminal, because the progress
    /// bars already show the jobs.
    fn remind(&self) {
        if !self.live {
            eprintln!("{}", layout::shortened(&self.reminder()));
        }
    }

    fn reminder(&self) -> String {
        let running = self.running();
        let jobs = running.iter().map(|line| match line.position() {
            0 if line.message().is_empty() => line.prefix(),
            0 => format!("{} ({})", line.prefix(), line.message()),
            count => format!("{} ({})", line.prefix(), thousands(count)),
        });
        let jobs: Vec<String> = jobs.collect();
        let (done, all) = (self.total.position(), self.total.length().unwrap_or(0));
        let seconds = self.total.elapsed().as_secs();
        let share = match self.costs {
            Some(_) => format!("about {}%", 100 * done / all),
            None => format!("{done}/{all}"),
        };
        format!("[{share}] {seconds} s, running: {}", jobs.join(", "))
    }

    fn progress(&self, line: &ProgressBar, count: u64) {
        line.set_position(count);
        let rate = thousands(line.per_sec() as u64);
        line.set_message(format!("{} {}, {rate}/s", thousands(count), self.unit));
    }

    fn end(&self, at: usize, line: &ProgressBar, text: &str) {
        self.running()
            .retain(|other| other.prefix() != line.prefix());
        line.finish_and_clear();
        self.lines.remove(line);
        self.total.inc(self.costs.map_or(1, |costs| costs[at]));
        let (done, all) = (self.ended.fetch_add(1, Relaxed) + 1, self.names.len());
        match text {
            "" => {}
            _ if self.live => drop(self.lines.println(layout::wrap(text))),
            _ => eprintln!("{}", layout::wrap(&format!("[{done}/{all}] {text}"))),
        }
        if done == all {
            self.total.finish_and_clear();
        }
    }
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_spinner())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_keeps_no_progress_bar_after_its_job() {
        let has_line = || OWN_LINE.with_borrow(Option::is_some);
        let finished = |_: &bool| {
            assert!(!has_line());
            String::new()
        };
        let during = spread(&["a"], 1, "steps", |_, _, _| has_line(), finished);
        assert_eq!(during, [true]);

        let line = ProgressBar::hidden();
        let failing_job = AssertUnwindSafe(|| with_own_line(&line, || panic!("the job fails")));
        assert!(catch_unwind(failing_job).is_err());
        assert!(!has_line());
    }
}
