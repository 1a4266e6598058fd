//! Runs one model-checking search in a child process, which can exit as soon as it finds a failure.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, unbounded};
use serde::{Deserialize, Serialize};

use super::output::LastExecution;
use super::pool;
use crate::diagram::Diagram;
use crate::table::places::Places;

/// How often the parent checks whether to kill a stalled or cancelled child. Stalls are measured by
/// counting ticks instead of reading a clock, so suspending the machine does not fail a check.
const TICK: Duration = Duration::from_millis(100);

/// How long to wait for more stderr output after the child has exited. A timeout is needed because
/// the child's own subprocesses may keep the pipe open.
const DRAIN: Duration = Duration::from_secs(5);

/// The maximum extra time that a child gets after `stall_limit` expires, before the parent kills
/// it. This lets a hung model report the hang itself, with a diagram.
const GRACE: Duration = Duration::from_secs(10);

/// The prefix of the failure message for a check that hangs.
#[doc(hidden)]
pub const NO_PROGRESS: &str = "a thread spins or blocks: no progress";

/// The time without progress after which a check fails.
#[doc(hidden)]
pub fn stall_limit() -> Duration {
    let seconds = std::env::var("BIGLOCK_STALL_SECONDS").ok();
    let seconds = seconds
        .and_then(|text| text.parse().ok())
        .filter(|&n| n > 0);
    Duration::from_secs(seconds.unwrap_or(120))
}

/// The message of a check that made no progress within `limit`.
#[doc(hidden)]
pub fn stall_message(limit: Duration) -> String {
    let seconds = limit.as_secs();
    let cause = "A wait on a lock or channel of std never ends in a check: use a Monitor.";
    format!("{NO_PROGRESS} for {seconds} s (BIGLOCK_STALL_SECONDS sets this limit). {cause}")
}

/// A message from a search's child process to the parent, sent as one line of JSON.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum WorkerMessage {
    /// The number of executions so far.
    Progress(u64),
    /// The search ended without a failure.
    Found {
        /// The number of executions, or of states.
        executions: u64,
        /// For an explicit-state search, the number of steps to the deepest state.
        depth: Option<u64>,
        /// Whether the search covered everything.
        exhausted: bool,
        /// How often each goal was reached.
        goals: BTreeMap<String, u64>,
    },
    /// An execution reached the goal requested with `--draw`, so the search stopped.
    Reached {
        /// The number of executions or states searched so far.
        executions: u64,
        /// The diagram of the execution.
        diagram: Diagram,
    },
    /// An execution or a step broke a property.
    Broke {
        /// The number of executions or states searched so far.
        executions: u64,
        /// For an explicit-state search, the number of steps to the deepest expanded state.
        depth: Option<u64>,
        /// How often each goal was reached so far.
        goals: BTreeMap<String, u64>,
        /// The failure message.
        message: String,
        /// The diagram of the execution.
        diagram: Diagram,
    },
}

/// A hint from the child process, which the parent prints immediately.
#[derive(Serialize, Deserialize)]
struct Advice {
    advice_of_the_search: String,
}

/// The outcome of a child process.
#[derive(Clone, Debug)]
pub struct Ended {
    /// The result that the child sent, or `None` if it ended without sending a result.
    pub said: Option<WorkerMessage>,
    /// Its standard error output.
    pub stderr: String,
    /// How long it ran.
    pub took: Duration,
}

/// One model, exploration or simulated test, to run in a separate process.
#[derive(Clone, Debug)]
pub struct Run {
    program: PathBuf,
    args: Vec<String>,
    echoes: bool,
    is_users: bool,
}

impl Run {
    /// Prepares to run the search `name` in `program`. That is either the current executable, or a
    /// build of it with a planted bug.
    pub fn of(program: &Path, name: &str) -> Run {
        Run {
            program: program.into(),
            args: vec!["--child".into(), name.into()],
            echoes: false,
            is_users: false,
        }
    }

    fn with(mut self, args: &[&str]) -> Run {
        self.args.extend(args.iter().map(|arg| arg.to_string()));
        self
    }

    /// Sets the number of worker threads for an explicit-state search. This does not affect the
    /// threads of a loom model.
    pub fn threads(self, many: usize) -> Run {
        self.with(&["--threads", &many.to_string()])
    }

    /// Makes the search stop at the first execution that reaches `goal`, and draw that execution.
    pub fn reaching(self, goal: &str) -> Run {
        self.with(&["--reaching", goal])
    }

    /// Sets whether each execution gets new stacks instead of reused ones.
    pub fn fresh_stacks(self, fresh: bool) -> Run {
        if fresh {
            self.with(&["--fresh-stacks"])
        } else {
            self
        }
    }

    /// Sets whether the output of all executions is printed while the search runs.
    #[doc(hidden)]
    pub fn echoes(self, echoes: bool) -> Run {
        Run { echoes, ..self }
    }

    /// Prepares to run a user's check. By default, its timeouts may expire at any moment. If the
    /// check turns out to advance the virtual clocks itself, it is restarted with `--scripted`,
    /// which disables these spontaneous timeouts.
    #[doc(hidden)]
    pub fn of_user(program: &Path, name: &str) -> Run {
        Run {
            is_users: true,
            ..Run::of(program, name)
        }
    }

    /// Returns a variant of this run that performs only the basic search, with no preemption bound
    /// and no delayed replies. Returns `None` unless this is a user's check.
    pub(super) fn plain(&self) -> Option<Run> {
        self.is_users.then(|| self.clone().with(&["--plain"]))
    }

    /// Returns a variant of a user's check that runs only the finer search, which samples extra
    /// context switches. Clearing `is_users` disables the automatic reruns with `--scripted` and
    /// `--plain`.
    pub(super) fn finer(&self, budget: u64, is_scripted: bool) -> Run {
        let mut run = self.clone().with(&["--finer", &budget.to_string()]);
        run.is_users = false;
        run.with(if is_scripted { &["--scripted"] } else { &[] })
    }

    /// Makes this run a simulator test with the seeds `from..=to`.
    #[doc(hidden)]
    pub fn seeds(self, from: u64, to: u64) -> Run {
        self.with(&["--child-seeds", &format!("{from}-{to}")])
    }

    /// A shell script in place of a check.
    #[cfg(all(test, unix))]
    pub(super) fn script(script: &str) -> Run {
        let args = vec!["-c".into(), script.into()];
        Run {
            args,
            ..Run::of(Path::new("sh"), "")
        }
    }

    /// Spawns the child process and waits for its result. The child is killed if it reports no
    /// progress for too long, by default about two minutes.
    ///
    /// The child does not inherit [loom's environment variables](loom_variables).
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn start(&self, progress: impl Fn(u64)) -> std::io::Result<Ended> {
        let ended = self.watch(progress, &|| false, stall_limit())?;
        Ok(ended.ok_or(std::io::ErrorKind::Interrupted)?.0)
    }

    /// Like [`Run::start`], but also returns the source locations that the child reported. Returns
    /// `None` if `stop` cancelled the run. `stop` is polled, and must stay true once it is true.
    pub(super) fn watch(
        &self,
        progress: impl Fn(u64),
        stop: &dyn Fn() -> bool,
        limit: Duration,
    ) -> std::io::Result<Option<(Ended, Places)>> {
        let ended = self.watch_search(&progress, stop, limit)?;
        match (ended, self.plain()) {
            (Some((_, places)), Some(plain)) if places.needs_plain_search => {
                plain.watch_search(&progress, stop, limit)
            }
            (ended, _) => Ok(ended),
        }
    }

    #[allow(
        clippy::disallowed_methods,
        reason = "how long a search took is measured here"
    )]
    fn watch_search(
        &self,
        progress: &dyn Fn(u64),
        stop: &dyn Fn() -> bool,
        limit: Duration,
    ) -> std::io::Result<Option<(Ended, Places)>> {
        if stop() {
            return Ok(None);
        }
        let start = Instant::now();
        let mut child = self.command().spawn()?;
        let (stdout, stderr) = (lines(child.stdout.take())?, lines(child.stderr.take())?);
        let kill_after = limit.saturating_add(limit.min(GRACE));
        let (mut message, mut places, mut silent) = (None, Places::default(), Duration::ZERO);
        let [mut printed, mut errors] = [(); 2].map(|()| LastExecution::new(self.echoes));
        while message.is_none() && silent <= kill_after && !stop() {
            stderr.try_iter().for_each(|line| errors.add(&line));
            match stdout.recv_timeout(TICK) {
                Ok(line) => match serde_json::from_str(&line) {
                    Ok(WorkerMessage::Progress(count)) => {
                        silent = Duration::ZERO;
                        progress(count);
                    }
                    Ok(result) => message = Some(result),
                    Err(_) => match serde_json::from_str(&line) {
                        Ok(sent) => places = sent,
                        Err(_) if line.is_empty() => {}
                        Err(_) => match serde_json::from_str::<Advice>(&line) {
                            Ok(sent) => pool::print(&sent.advice_of_the_search),
                            Err(_) => printed.add(&line),
                        },
                    },
                },
                Err(RecvTimeoutError::Timeout) => silent += TICK,
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        if !matches!(message, Some(WorkerMessage::Found { .. })) {
            let _ = child.kill();
        }
        let status = child.wait()?;
        if message.is_none() && stop() {
            return Ok(None);
        }
        std::iter::from_fn(|| stderr.recv_timeout(DRAIN).ok()).for_each(|line| errors.add(&line));
        let mut stderr = errors.text;
        if matches!(message, Some(WorkerMessage::Broke { .. })) {
            places.output = printed.text + &stderr;
        } else if message.is_none() {
            places.output = printed.text;
        }
        if silent > kill_after {
            stderr += &stall_message(limit);
        } else if message.is_none() {
            stderr += &status.to_string();
        }
        // By default, a timeout in a user's check may expire at any moment. A check that advances
        // the virtual clocks itself must be rerun with `--scripted`, which disables these
        // spontaneous timeouts.
        //
        // A spontaneous timeout can also fail such a check before the check has touched a clock. So
        // any failure that involves a timeout gets a trial rerun (`--probe`). The trial's result is
        // used only if the check turns out to advance a clock.
        if self.is_users && (places.moves_clocks || places.has_timeout) {
            let mut again = Run {
                is_users: false,
                ..self.clone().with(&["--scripted"])
            };
            if !places.moves_clocks {
                again = again.with(&["--probe"]);
            }
            let again = again.watch_search(progress, stop, stall_limit())?;
            if places.moves_clocks || again.as_ref().is_some_and(|again| again.1.moves_clocks) {
                return Ok(again);
            }
        }
        let took = start.elapsed();
        Ok(Some((
            Ended {
                said: message,
                stderr,
                took,
            },
            places,
        )))
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.args(&self.args).stdin(Stdio::null());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        for name in loom_variables() {
            command.env_remove(name);
        }
        command
    }
}

/// Returns the names of the `LOOM_*` environment variables that are set. They are removed from each
/// child's environment, because they could restrict its search.
pub fn loom_variables() -> Vec<String> {
    let names = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
    names.filter(|name| name.starts_with("LOOM_")).collect()
}

/// Spawns a thread that reads `pipe` until it closes, and sends each line to the returned channel.
fn lines(pipe: Option<impl Read + Send + 'static>) -> std::io::Result<Receiver<String>> {
    let pipe = BufReader::new(pipe.ok_or(std::io::ErrorKind::BrokenPipe)?);
    let (sender, receiver) = unbounded();
    thread::Builder::new().name("pipe".into()).spawn(move || {
        let mut lines = pipe.split(b'\n').map_while(Result::ok);
        lines.try_for_each(|line| sender.send(String::from_utf8_lossy(&line).into_owned()))
    })?;
    Ok(receiver)
}

/// Sends one message to the parent process, as a line of JSON.
pub fn send(message: &WorkerMessage) {
    send_line(message);
}

/// Sends a model's source locations to the parent process. Call this before sending the result,
/// because the parent stops reading at the result.
#[doc(hidden)]
pub fn send_places(places: &Places) {
    send_line(places);
}

/// Asks the parent process to print a hint immediately, while the search continues.
#[doc(hidden)]
pub fn send_advice(advice_of_the_search: String) {
    send_line(&Advice {
        advice_of_the_search,
    });
}

fn send_line(message: &impl Serialize) {
    let mut out = std::io::stdout().lock();
    let line = match serde_json::to_string(message) {
        Ok(line) => line,
        Err(e) => format!("{e}"),
    };
    // Start with a newline, because the code under test may have printed an unterminated line. If
    // the pipe is broken, the parent is gone and nobody needs the result, so exit.
    if writeln!(out, "\n{line}")
        .and_then(|()| out.flush())
        .is_err()
        && !out.is_terminal()
    {
        std::process::exit(1);
    }
}
