//! Runs the tests again and again, one on each core.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process_group};
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::programs::Test;

/// How the runs ended.
pub enum Ended<'a> {
    Passed,
    Failed(Run<'a>),
    /// The signal with this number arrived during these runs.
    Interrupted(i32, Vec<Run<'a>>),
}

/// One run of a test. Dropping it kills the test, and the processes that the test has started.
pub struct Run<'a> {
    pub test: &'a Test,
    /// The number of this run of the test, from 1.
    pub number: u64,
    pub start: Instant,
    /// The file with the test's output. A pipe would not work: a test may leave behind a process
    /// that keeps the pipe open, and reading to the end would then block.
    pub output: PathBuf,
    child: Child,
}

impl Run<'_> {
    #[allow(clippy::disallowed_methods, reason = "it shows real time")]
    fn start(test: &Test, number: u64, output: PathBuf) -> io::Result<Run<'_>> {
        let file = File::create_new(&output)?;
        let mut command = Command::new(&test.program);
        command
            .args(["--exact", &test.name])
            .current_dir(&test.dir)
            // Set this as `cargo test` would. The inherited value points to this tool's package.
            .env("CARGO_MANIFEST_DIR", &test.dir)
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .process_group(0);
        // The simulator's tests are deterministic, so give each run a different seed, unless the
        // user has chosen the seeds.
        let chosen = |name| std::env::var_os(name).is_some();
        if !chosen("BIGLOCK_SEED") && !chosen("BIGLOCK_SEEDS") {
            command.env("BIGLOCK_SEED", number.to_string());
        }
        let child = command
            .spawn()
            .inspect_err(|_| drop(fs::remove_file(&output)))?;
        Ok(Run {
            test,
            number,
            start: Instant::now(),
            output,
            child,
        })
    }
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
            let _ = self.child.wait();
        }
        let _ = fs::remove_file(&self.output);
    }
}

/// Runs each test `runs` times, until one fails or a termination signal arrives. Calls `passed`
/// after each run that passes.
///
/// # Errors
/// If a test cannot run.
pub fn repeat(tests: &[Test], runs: u64, mut passed: impl FnMut(&Test)) -> io::Result<Ended<'_>> {
    let mut signals = Signals::new([SIGCHLD, SIGINT, SIGTERM, SIGHUP, SIGQUIT])?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    // Round-robin: start every test once before repeating any of them.
    let waiting = (1..=runs).flat_map(|number| tests.iter().map(move |test| (test, number)));
    let (mut waiting, mut running) = (waiting.enumerate(), Vec::new());
    loop {
        for (at, (test, number)) in waiting.by_ref().take(cores - running.len()) {
            let output = format!("biglock-many-{}-{at}", std::process::id());
            let run = Run::start(test, number, std::env::temp_dir().join(output));
            running.push(run.map_err(|why| io::Error::other(format!("{}: {why}", test.name)))?);
        }
        if running.is_empty() {
            return Ok(Ended::Passed);
        }
        if let Some(signal) = signals.wait().find(|&signal| signal != SIGCHLD) {
            return Ok(Ended::Interrupted(signal, running));
        }
        for mut run in std::mem::take(&mut running) {
            match run.child.try_wait()? {
                None => running.push(run),
                Some(status) if status.success() => passed(run.test),
                Some(_) => return Ok(Ended::Failed(run)),
            }
        }
    }
}

#[cfg(test)]
mod tests;
