//! Runs the program as a child process, and kills it if a test fails.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};

/// The limit for every wait. It is longer than any step takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A running program.
pub struct Program {
    child: Child,
    stdout: Receiver<String>,
    stderr: Receiver<String>,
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
    let mut command = Command::new(env!("CARGO_BIN_EXE_biglock"));
    command.args(args).env_remove("RUST_LOG");
    command
}

impl Program {
    pub fn start(command: &mut Command) -> Program {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the program starts");
        let stdout = lines_of(child.stdout.take().expect("piped"));
        let stderr = lines_of(child.stderr.take().expect("piped"));
        Program {
            child,
            stdout,
            stderr,
        }
    }

    /// The next line of standard output that contains all of `words`.
    pub fn line(&self, words: &[&str]) -> String {
        find(&self.stdout, words)
    }

    /// The next line of standard error that contains all of `words`.
    pub fn error_line(&self, words: &[&str]) -> String {
        find(&self.stderr, words)
    }

    /// All lines of standard error before the next one that contains all of `words`.
    pub fn error_lines_until(&self, words: &[&str]) -> Vec<String> {
        find_after(&self.stderr, words).0
    }

    pub fn signal(&self, signal: Signal) {
        kill(self.child.id(), signal);
    }

    pub fn is_running(&mut self) -> bool {
        let status = self.child.try_wait().expect("the process is a child");
        status.is_none()
    }

    pub fn write_stdin(&mut self, text: &str) {
        let stdin = self.child.stdin.as_mut().expect("it is open");
        stdin.write_all(text.as_bytes()).expect("the program runs");
    }

    pub fn close_stdin(&mut self) {
        self.child.stdin = None;
    }

    /// Waits until the program exits by itself.
    pub fn ended(mut self) -> Ended {
        // Both pipes end when the process exits, so the wait that follows is short.
        let stdout = rest(&self.stdout);
        let stderr = rest(&self.stderr);
        let status = self.child.wait().expect("the process is a child");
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

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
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
    kill_process(name(pid), signal).expect("the process exists");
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
        Err(_) => test_kill_process(name(pid)).is_ok(),
    }
}

fn name(pid: u32) -> Pid {
    let pid = i32::try_from(pid).ok();
    pid.and_then(Pid::from_raw).expect("a process number")
}

fn lines_of(pipe: impl Read + Send + 'static) -> Receiver<String> {
    let (send, lines): (Sender<String>, _) = crossbeam_channel::unbounded();
    thread::Builder::new()
        .spawn(move || {
            for line in BufReader::new(pipe).lines().map_while(Result::ok) {
                if send.send(line).is_err() {
                    break;
                }
            }
        })
        .expect("the system gives threads");
    lines
}

fn find(lines: &Receiver<String>, words: &[&str]) -> String {
    find_after(lines, words).1
}

/// The next line that contains all of `words`, and the lines before it.
fn find_after(lines: &Receiver<String>, words: &[&str]) -> (Vec<String>, String) {
    let late = crossbeam_channel::after(TIMEOUT);
    let mut before = Vec::new();
    loop {
        crossbeam_channel::select! {
            recv(lines) -> line => match line {
                Ok(line) if words.iter().all(|word| line.contains(word)) => return (before, line),
                Ok(line) => before.push(line),
                Err(_) => panic!("it ended without {words:?}, after {before:#?}"),
            },
            recv(late) -> _ => panic!("timeout: no line with {words:?}, after {before:#?}"),
        }
    }
}

fn rest(lines: &Receiver<String>) -> String {
    let mut text = String::new();
    loop {
        match lines.recv_timeout(TIMEOUT) {
            Ok(line) => text += &(line + "\n"),
            Err(RecvTimeoutError::Disconnected) => return text,
            Err(RecvTimeoutError::Timeout) => panic!("timeout: it did not exit; it wrote {text}"),
        }
    }
}
