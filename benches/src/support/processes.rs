//! Runs nodes as child processes. A child is either this benchmark's executable or another program.
//!
//! A child gets its configuration as an argument, and writes reports to standard output. Both are
//! JSON, with one value per line.

use std::io::{self, Write as _};
use std::process::Command;
use std::thread::{Builder, JoinHandle};

use biglock_launcher::Process;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The first command-line argument of a child process. The second argument is the child's
/// configuration as JSON.
///
/// In tests, the child is the test executable, which interprets this argument as a test filter.
/// That executable must therefore have a test named `child_process` that runs the child's code.
const CHILD: &str = "child_process";

/// Returns an error on platforms without Unix signals.
pub(crate) fn check_signals() -> Result<(), String> {
    if cfg!(unix) {
        Ok(())
    } else {
        Err("failover benchmarks need Unix signals".into())
    }
}

/// Installs a handler so that Ctrl-C and SIGTERM also terminate all child processes started by
/// `biglock_launcher`. Most children exit by themselves when their standard input closes, but etcd
/// does not, and a node suspended by SIGSTOP cannot.
///
/// # Panics
/// If the signal handler cannot be installed.
pub fn end_children_on_signal() {
    #[cfg(unix)]
    {
        use signal_hook::consts::{SIGINT, SIGTERM};
        use signal_hook::{iterator::Signals, low_level::emulate_default_handler};
        static HANDLER: std::sync::Once = std::sync::Once::new();
        HANDLER.call_once(|| {
            let mut signals = Signals::new([SIGINT, SIGTERM]).expect("a handler");
            spawn("signals", move || {
                for signal in &mut signals {
                    biglock_launcher::end_children(|| drop(emulate_default_handler(signal)));
                }
            });
        });
    }
}

/// Builds a command that runs the current executable as a child process, with `description` as its
/// configuration.
pub(crate) fn child_command(description: &impl Serialize) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("the path of this program"));
    command.args([CHILD, &json(description)]);
    command
}

/// Starts a child process, and a thread that parses each line of the child's output as JSON and
/// passes it to `on_report`. Lines that do not parse as an `R` are ignored.
pub(crate) fn start<R: DeserializeOwned>(
    mut command: Command,
    mut on_report: impl FnMut(R) + Send + 'static,
) -> Result<Process, String> {
    let started = Process::with_reader(&mut command, move |line| {
        if let Ok(report) = serde_json::from_str(&line) {
            on_report(report);
        }
    });
    started.map_err(|why| why.to_string())
}

/// Returns the configuration that the parent passed on the command line, or `None` if this process
/// was not started as a benchmark's child.
pub(crate) fn description<T: DeserializeOwned>() -> Option<T> {
    let mut arguments = std::env::args().skip(1);
    arguments.next().filter(|first| first == CHILD)?;
    let description = arguments.next().expect("a description");
    // The test harness may have printed an unfinished line. End that line, so that the first JSON
    // report is on a line of its own.
    let _ = writeln!(io::stdout());
    Some(serde_json::from_str(&description).expect("a valid description"))
}

/// Sends a report to the parent of this child.
pub(crate) fn report(report: &impl Serialize) {
    // The write fails if the parent has exited. Ignore the error, as this process then exits too.
    let _ = writeln!(io::stdout(), "{}", json(report));
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("a value as JSON")
}

/// Starts a thread of this name.
pub(crate) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
    let thread = Builder::new().name(name.into()).spawn(run);
    thread.expect("a thread")
}

/// Extracts the reason for a process's failure from its output: the panic message if there is one,
/// and otherwise the last line.
pub fn reason(output: &str) -> Option<&str> {
    let mut lines = output
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty());
    let panicked = |line: &str| line.starts_with("thread '") && line.contains("panicked at");
    let message = lines.clone().skip_while(|line| !panicked(line)).nth(1);
    message.or_else(|| lines.next_back())
}
