//! Tracks the running test processes, so that they can all be killed.

use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process_group};

/// The running processes. Each has a process group of its own, so that killing it also ends the
/// processes that the test started.
#[derive(Default)]
pub struct Processes(Mutex<Running>);

#[derive(Default)]
struct Running {
    groups: Vec<(Pid, String, Instant)>,
    ended: bool,
}

impl Processes {
    /// Runs `command` to completion, with standard output and standard error redirected to
    /// `output`. Returns `None` without running it if [`kill`](Processes::kill) was called before.
    ///
    /// # Errors
    /// If the command cannot start.
    #[allow(clippy::disallowed_methods, reason = "it shows real time")]
    pub fn run(
        &self,
        name: &str,
        command: &mut Command,
        output: &File,
    ) -> io::Result<Option<ExitStatus>> {
        command
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output.try_clone()?)
            .process_group(0);
        let mut running = self.running();
        if running.ended {
            return Ok(None);
        }
        // Spawn while holding the lock, so that a concurrent `kill` cannot miss the new process.
        let mut child = command.spawn()?;
        let group = Pid::from_child(&child);
        running.groups.push((group, name.into(), Instant::now()));
        drop(running);
        let status = child.wait();
        self.running().groups.retain(|(other, ..)| *other != group);
        status.map(Some)
    }

    /// Kills all running test processes, and prevents new processes from starting. Returns the name
    /// of each killed process and how many seconds it had run.
    pub fn kill(&self) -> Vec<(String, u64)> {
        let mut running = self.running();
        running.ended = true;
        let groups = running.groups.iter();
        groups
            .map(|(group, name, start)| {
                // An error means that the process has just ended.
                let _ = kill_process_group(*group, Signal::KILL);
                (name.clone(), start.elapsed().as_secs())
            })
            .collect()
    }

    fn running(&self) -> MutexGuard<'_, Running> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
