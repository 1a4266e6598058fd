//! Prints a progress line with the number of test runs that have passed.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

/// The intervals between progress updates. Updates to a file or pipe (`FILE`) are less frequent,
/// because each adds a line, whereas on a terminal each overwrites the previous update.
const TERMINAL: Duration = Duration::from_millis(500);
const FILE: Duration = Duration::from_secs(10);

/// The progress of all runs.
pub struct Progress {
    all: u64,
    start: Instant,
    shown: Instant,
    terminal: bool,
}

#[allow(clippy::disallowed_methods, reason = "it shows real time")]
impl Progress {
    /// Starts tracking progress towards a total of `all` runs.
    pub fn new(all: u64) -> Progress {
        let now = Instant::now();
        Progress {
            all,
            start: now,
            shown: now,
            terminal: io::stderr().is_terminal(),
        }
    }

    /// Shows how many runs have passed, unless the previous update was too recent.
    pub fn show(&mut self, passed: u64) {
        let pause = if self.terminal { TERMINAL } else { FILE };
        if self.shown.elapsed() < pause {
            return;
        }
        self.shown = Instant::now();
        let line = line(passed, self.all, self.start.elapsed());
        // Ignore write errors, so that the tests keep running if standard error is closed.
        let _ = if self.terminal {
            write!(io::stderr(), "\r\x1b[K{line}")
        } else {
            writeln!(io::stderr(), "{line}")
        };
    }

    /// Removes the line from the terminal.
    pub fn clear(&self) {
        if self.terminal {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }

    /// The seconds since the first run began.
    pub fn seconds(&self) -> u64 {
        self.start.elapsed().as_secs()
    }
}

fn line(passed: u64, all: u64, time: Duration) -> String {
    let seconds = time.as_secs();
    let line = format!("{passed} of {all} runs passed, {seconds} s");
    match passed {
        0 => line,
        _ => {
            let left = time.as_secs_f64() * (all - passed) as f64 / passed as f64;
            format!("{line}, about {left:.0} s left")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_has_the_time_that_is_left() {
        let line = |passed| line(passed, 1000, Duration::from_secs(10));
        assert_eq!(line(0), "0 of 1000 runs passed, 10 s");
        assert_eq!(line(250), "250 of 1000 runs passed, 10 s, about 30 s left");
    }
}
