//! Runs the tests again and again, one on each core.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender};
use std::thread;
use std::time::Duration;

use crate::processes::Processes;
use crate::programs::Test;

/// What the worker threads and the signal thread report to the main thread.
pub enum Event {
    /// A run of the test with this index has passed.
    Passed(usize),
    /// A run has failed. Holds the test's index, the run's number and the output.
    Failed(usize, u64, Vec<u8>),
    /// A test cannot run.
    Error(String),
    /// This process has received the termination signal with this number.
    Interrupted(i32),
}

/// How the runs ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Ended {
    /// All runs passed. Holds their total number.
    Passed(u64),
    /// A test failed.
    Failed {
        /// The index of the failed test.
        test: usize,
        /// The number of the failed run, from 1.
        run: u64,
        /// How often this test had passed.
        passed: u64,
        /// What the test printed.
        output: Vec<u8>,
    },
    /// A signal ended the runs.
    Interrupted {
        /// The number of the signal.
        signal: i32,
        /// How many runs had passed.
        passed: u64,
        /// The tests that were running, with their run times in seconds.
        running: Vec<(String, u64)>,
    },
}

/// How long to wait for an event before the progress is shown again.
const PAUSE: Duration = Duration::from_millis(500);

/// Runs each test `runs` times, until one fails or a signal arrives. Calls `show` with the number
/// of runs that have passed, after each run and at least twice a second.
///
/// # Errors
/// If a test cannot run.
pub fn repeat(
    tests: &[Test],
    runs: u64,
    (sender, events): (Sender<Event>, Receiver<Event>),
    mut show: impl FnMut(u64),
) -> Result<Ended, String> {
    let outputs = Directory::new()?;
    let (processes, next) = (Processes::default(), AtomicU64::new(0));
    let all = runs * tests.len() as u64;
    let at_once = thread::available_parallelism().map_or(1, usize::from);
    let work = |worker: usize| {
        let output = outputs.0.join(worker.to_string());
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= all {
                return;
            }
            // Round-robin: start every test once before repeating any of them.
            let test = usize::try_from(number % tests.len() as u64).unwrap_or(0);
            let run = number / tests.len() as u64 + 1;
            let event = match run_once(&processes, &tests[test], run, &output) {
                Ok(None) => return,
                Ok(Some(true)) => Event::Passed(test),
                Ok(Some(false)) => Event::Failed(test, run, fs::read(&output).unwrap_or_default()),
                Err(why) => Event::Error(format!("{} cannot run: {why}", tests[test].name)),
            };
            let _ = sender.send(event);
        }
    };
    thread::scope(|scope| {
        for worker in 0..at_once {
            let work = &work;
            let thread = thread::Builder::new().name(format!("runs {worker}"));
            if let Err(why) = thread.spawn_scoped(scope, move || work(worker)) {
                processes.kill();
                return Err(format!("cannot start a thread: {why}"));
            }
        }
        let mut passed = vec![0; tests.len()];
        loop {
            let many = passed.iter().sum();
            show(many);
            if many == all {
                return Ok(Ended::Passed(many));
            }
            let ended = match events.recv_timeout(PAUSE) {
                Err(_) => continue,
                Ok(Event::Passed(test)) => {
                    passed[test] += 1;
                    continue;
                }
                Ok(Event::Failed(test, run, output)) => Ok(Ended::Failed {
                    test,
                    run,
                    passed: passed[test],
                    output,
                }),
                Ok(Event::Error(why)) => Err(why),
                Ok(Event::Interrupted(signal)) => {
                    let running = processes.kill();
                    Ok(Ended::Interrupted {
                        signal,
                        passed: many,
                        running,
                    })
                }
            };
            processes.kill();
            return ended;
        }
    })
}

/// Runs a test once, and returns whether it passed. Returns `None` without starting the test if
/// `Processes::kill` has already been called.
fn run_once(
    processes: &Processes,
    test: &Test,
    run: u64,
    output: &Path,
) -> std::io::Result<Option<bool>> {
    let mut command = Command::new(&test.program);
    command
        .args(["--exact", &test.name])
        .current_dir(&test.dir)
        // Set this as `cargo test` would. The inherited value points to this tool's own package.
        .env("CARGO_MANIFEST_DIR", &test.dir);
    // The simulator's tests are deterministic, so give each run a different seed, unless the user
    // has chosen the seeds.
    let chosen = |name| std::env::var_os(name).is_some();
    if !chosen("BIGLOCK_SEED") && !chosen("BIGLOCK_SEEDS") {
        command.env("BIGLOCK_SEED", run.to_string());
    }
    let file = File::create(output)?;
    let status = processes.run(&test.name, &mut command, &file)?;
    Ok(status.map(|status| status.success()))
}

/// A temporary directory for the tests' output files. Pipes would not work: a test may leave behind
/// a process that keeps the pipe open, and reading to the end would then block.
struct Directory(PathBuf);

impl Directory {
    fn new() -> Result<Directory, String> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let (process, number) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let dir = std::env::temp_dir().join(format!("biglock-many-{process}-{number}"));
        match fs::create_dir(&dir) {
            Ok(()) => Ok(Directory(dir)),
            Err(why) => Err(format!("cannot create {}: {why}", dir.display())),
        }
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests;
