//! Converts signals to values in a channel.

use std::process::{Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use anyhow::Context;
use biglock::Time;
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::signal_name;

/// The signals that stop the program. signal-hook's `TERM_SIGNALS` also contains SIGQUIT, which has
/// another meaning here.
const STOP: [i32; 3] = [SIGINT, SIGTERM, SIGHUP];

/// What a signal requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGINT (Ctrl-C), SIGTERM or SIGHUP (the terminal was closed): shut down.
    Stop(i32),
    /// SIGQUIT (Ctrl-\): print what every thread waits for, and continue.
    Inspect,
}

/// Signals to stop within this time count as one. `timeout` sends two, and Ctrl-C reaches a program
/// twice if the one that started it forwards the signal.
const MOMENT: Duration = Duration::from_millis(500);

/// The signals to stop that have arrived.
#[derive(Debug, Default)]
pub struct StopSignals {
    first: Option<Time>,
}

impl StopSignals {
    /// Records a signal to stop. Returns whether it came later than the first one, so that it is
    /// another request.
    pub fn is_later(&mut self, now: Time) -> bool {
        let first = *self.first.get_or_insert(now);
        now.since(first) >= MOMENT
    }
}

/// The name of a signal, e.g. "SIGINT".
pub fn name(number: i32) -> &'static str {
    signal_name(number).unwrap_or("a signal")
}

/// Passes every signal from now on to `deliver`, in a separate thread, until `deliver` returns
/// false. If SIGHUP is ignored, as under `nohup`, it stays so. That does not apply to SIGINT and
/// SIGQUIT: a shell ignores them for each job that a script starts with `&`, and scripts send them.
///
/// # Errors
/// If the system refuses the signal handler or the thread.
pub fn listen(mut deliver: impl FnMut(Signal) -> bool + Send + 'static) -> anyhow::Result<()> {
    let handled = STOP.into_iter().chain([SIGQUIT]);
    let handled = handled.filter(|number| *number != SIGHUP || !is_hangup_ignored());
    let mut signals = Signals::new(handled).context("cannot install the signal handlers")?;
    thread::Builder::new()
        .name("signals".into())
        .spawn(move || {
            for number in signals.forever() {
                let signal = match number {
                    SIGQUIT => Signal::Inspect,
                    stop => Signal::Stop(stop),
                };
                if !deliver(signal) {
                    break;
                }
            }
        })
        .context("cannot start a thread for signals")?;
    Ok(())
}

/// Whether this process ignores SIGHUP. `sigaction` would need unsafe code.
fn is_hangup_ignored() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    match mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok()) {
        Some(ignored) => ignored & (1 << (SIGHUP - 1)) != 0,
        None => child_survives_hangup(),
    }
}

/// For systems without that file: a child inherits which signals are ignored.
fn child_survives_hangup() -> bool {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", "kill -s HUP $$"]).stderr(Stdio::null());
    shell.status().is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ways_to_detect_an_ignored_hangup_agree() {
        assert_eq!(child_survives_hangup(), is_hangup_ignored());
    }

    #[test]
    fn signals_to_stop_within_a_moment_count_as_one() {
        let mut stops = StopSignals::default();
        let later =
            [1000, 1000, 1001, 1499, 1500, 9000].map(|ms| stops.is_later(Time::from_millis(ms)));
        assert_eq!(later, [false, false, false, false, true, true]);
    }
}
