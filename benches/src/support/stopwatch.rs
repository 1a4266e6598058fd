//! The only file of this package that reads the clock.

use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

/// The pause between measurements of an election or its lower bound. It lets all threads go back to
/// sleep, so that each measurement starts on an idle machine.
pub const SILENCE: Duration = Duration::from_micros(200);

/// Nanoseconds since the first call of [`now`]. Comparable between threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub u64);

impl Moment {
    /// The time since `earlier`; zero if `earlier` is later.
    pub fn since(self, earlier: Moment) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// The current moment.
#[allow(clippy::disallowed_methods, reason = "a benchmark measures real time")]
pub fn now() -> Moment {
    static START: OnceLock<Instant> = OnceLock::new();
    let start = *START.get_or_init(Instant::now);
    Moment(u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX))
}

/// Sleeps for the full `time`, even if the thread is unparked. Use it for deliberate delays, where
/// there is no event to wait for.
pub fn pause(time: Duration) {
    let from = now();
    loop {
        let left = time.saturating_sub(now().since(from));
        if left.is_zero() {
            return;
        }
        thread::park_timeout(left);
    }
}
