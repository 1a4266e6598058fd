//! Shows how much of a backup was read, and lets a signal interrupt that.

use std::io::{self, IsTerminal, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use biglock::{Clock, Time};
use crossbeam_channel::{RecvTimeoutError, Sender};
use indicatif::{DecimalBytes, ProgressBar, ProgressStyle};

use crate::signals::{self, Signal, StopSignals};

/// The time between two lines if standard error is no terminal.
const INTERVAL: Duration = Duration::from_secs(5);

/// How long a signal to stop waits for a pipe, whose other end may never continue.
const PIPE_TIMEOUT: Duration = Duration::from_secs(3);

/// An input whose progress appears on standard error. It fails after a signal to stop, so that its
/// reader deletes what it has written.
pub struct Progress<R> {
    input: R,
    bar: ProgressBar,
    clock: Clock,
    /// When the next line is due. `None` on a terminal, which shows the bar.
    next_line: Option<Time>,
    is_stopped: Arc<AtomicBool>,
    /// Its end shows the thread for signals that the reader has returned.
    _reading: Sender<()>,
}

impl<R> Progress<R> {
    /// For an input of this length, if that is known. If it comes from a pipe or goes to one, a
    /// signal ends the process that is blocked there.
    pub fn of(input: R, length: Option<u64>, is_piped: bool) -> anyhow::Result<Progress<R>> {
        let (_reading, returned) = crossbeam_channel::bounded(0);
        let is_stopped = Arc::<AtomicBool>::default();
        let (flag, clock, mut stops) = (
            is_stopped.clone(),
            Clock::monotonic(),
            StopSignals::default(),
        );
        signals::listen(move |signal| {
            if let Signal::Stop(_) = signal {
                flag.store(true, Relaxed);
                let is_blocked =
                    || returned.recv_timeout(PIPE_TIMEOUT) == Err(RecvTimeoutError::Timeout);
                if stops.is_later(clock.now()) || (is_piped && is_blocked()) {
                    signal_hook::low_level::exit(1);
                }
            }
            true
        })?;
        let template = "{wide_bar} {decimal_bytes} of {decimal_total_bytes}, {eta} left";
        let bar = length.map_or_else(ProgressBar::no_length, ProgressBar::new);
        let clock = Clock::monotonic();
        Ok(Progress {
            input,
            bar: bar.with_style(ProgressStyle::with_template(template)?),
            next_line: (!io::stderr().is_terminal()).then(|| clock.now() + INTERVAL),
            clock,
            is_stopped,
            _reading,
        })
    }
}

impl<R: Read> Read for Progress<R> {
    fn read(&mut self, output: &mut [u8]) -> io::Result<usize> {
        if self.is_stopped.load(Relaxed) {
            return Err(io::Error::other("interrupted by a signal"));
        }
        let length = self.input.read(output)?;
        self.bar.inc(length as u64);
        let now = self.clock.now();
        if let Some(next) = self.next_line.as_mut().filter(|next| **next <= now) {
            *next = now + INTERVAL;
            let (done, all) = (DecimalBytes(self.bar.position()), self.bar.length());
            let all = all.map_or(String::new(), |all| format!(" of {}", DecimalBytes(all)));
            let _ = writeln!(io::stderr(), "biglock: {done}{all}");
        }
        Ok(length)
    }
}

impl<R> Drop for Progress<R> {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
