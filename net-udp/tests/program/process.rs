//! Runs the program as a child process, and kills it if a test fails.

use std::fs;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use biglock_launcher::{Lines, Process, Signal, isolated_command, send_signal};
use rustix::process::{Pid, test_kill_process};

/// The limit for every wait. It is longer than any step takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A running program.
pub struct Program {
    process: Process,
    stdout: Lines,
    stderr: Lines,
}

/// The exit status of a program, and its output that no test has read yet.
#[derive(Debug)]
pub struct Ended {
    pub status: ExitStatus,
    pub stdout: String,
    pub stderr: String,
}

/// A command that runs the program with these arguments.
pub fn biglock(args: &[&str]) -> Command {
    let mut command = isolated_command(env!("CARGO_BIN_EXE_biglock"));
    command.args(args).env_remove("RUST_LOG");
    command
}

impl Program {
    pub fn start(command: &mut Command) -> Program {
        let (process, stdout, stderr) = Process::with_lines(command).expect("the program starts");
        Program {
            process,
            stdout,
            stderr,
        }
    }

    /// Starts a node that has the flag `--events`, and waits until it listens. Creates the data
    /// directory first if it is new.
    pub fn start_node(command: &mut Command) -> Program {
        biglock_launcher::init_new_directory(command).expect("a data directory");
        let node = Program::start(command);
        node.line(&["started"]);
        node
    }

    /// The next line of standard output that contains all of `words`.
    pub fn line(&self, words: &[&str]) -> String {
        self.stdout.find(words, TIMEOUT).1
    }

    /// The next line of standard error that contains all of `words`.
    pub fn error_line(&self, words: &[&str]) -> String {
        self.stderr.find(words, TIMEOUT).1
    }

    /// All lines of standard error before the next one that contains all of `words`.
    pub fn error_lines_until(&self, words: &[&str]) -> Vec<String> {
        self.stderr.find(words, TIMEOUT).0
    }

    #[cfg(target_os = "linux")]
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal).expect("the process exists");
    }

    pub fn is_running(&mut self) -> bool {
        self.process.ended().is_none()
    }

    pub fn write_stdin(&mut self, text: &str) {
        self.process.write_stdin(text).expect("the program runs");
    }

    pub fn close_stdin(&mut self) {
        self.process.close_stdin();
    }

    /// Waits until the program exits by itself.
    pub fn ended(mut self) -> Ended {
        // Both pipes end when the process exits, so the wait that follows is short.
        let stdout = self.stdout.rest(TIMEOUT);
        let stderr = self.stderr.rest(TIMEOUT);
        let status = self.process.wait().expect("the process is a child");
        Ended {
            status,
            stdout,
            stderr,
        }
    }
}

impl Ended {
    /// Checks that the program failed with status 1 and printed all of `words`.
    #[track_caller]
    pub fn failed_with(&self, words: &[&str]) {
        self.exited_with(1, words);
    }

    /// Checks that a node failed for good, with status 78, and printed all of `words`.
    #[track_caller]
    pub fn gave_up(&self, words: &[&str]) {
        self.exited_with(78, words);
    }

    /// Checks that the program failed with this status, and printed all of `words`.
    #[track_caller]
    pub fn exited_with(&self, status: i32, words: &[&str]) {
        assert_eq!(self.status.code(), Some(status), "{self:?}");
        for word in words {
            assert!(self.stderr.contains(word), "{word:?} is not in {self:?}");
        }
    }

    /// Checks that the program refused its arguments and printed all of `words`.
    #[track_caller]
    pub fn misused(&self, words: &[&str]) {
        self.exited_with(2, words);
    }

    /// Checks that the program succeeded.
    pub fn succeeded(&self) {
        assert!(self.status.success(), "{self:?}");
    }
}

/// Runs the program until it exits.
pub fn run(args: &[&str]) -> Ended {
    Program::start(&mut biglock(args)).ended()
}

/// Repeats a command until its standard error contains `words`. For commands with a short timeout,
/// within which a node on a busy machine may not answer.
#[track_caller]
pub fn run_until(args: &[&str], words: &str) -> Ended {
    let mut ended = None;
    until(|| ended.insert(run(args)).stderr.contains(words));
    ended.expect("it has run")
}

/// Runs `biglock status` with a timeout that a busy machine does not exceed.
pub fn status(args: &[&str]) -> Ended {
    run(&[&["status", "--timeout-ms=30000"], args].concat())
}

pub fn kill(pid: u32, signal: Signal) {
    send_signal(pid, signal).expect("the process exists");
}

/// Waits until none of these processes is running.
pub fn all_gone(pids: &[u32]) {
    until(|| !pids.iter().any(|&pid| runs(pid)));
}

/// Polls until the condition holds.
#[track_caller]
pub fn until(mut condition: impl FnMut() -> bool) {
    let tick = crossbeam_channel::tick(Duration::from_millis(10));
    let late = crossbeam_channel::after(TIMEOUT);
    while !condition() {
        let timed_out = crossbeam_channel::select! {
            recv(tick) -> _ => false,
            recv(late) -> _ => true,
        };
        assert!(!timed_out, "the condition did not hold within {TIMEOUT:?}");
    }
}

/// Whether a process is running. A zombie, which its new parent has not reaped yet, does not count.
fn runs(pid: u32) -> bool {
    match fs::read_to_string(format!("/proc/{pid}/stat")) {
        Ok(stat) => !stat.contains(") Z "),
        Err(_) => Pid::from_raw(pid.cast_signed()).is_some_and(|id| test_kill_process(id).is_ok()),
    }
}
