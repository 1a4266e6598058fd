//! Estimates how long the machine stalls threads, by measuring how late an otherwise idle thread
//! wakes up from short sleeps.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::processes::spawn;
use super::results::nanos;
use super::stopwatch::{now, pause};

/// How long the monitoring thread sleeps at a time. A stall that overlaps a sleep is underestimated
/// by up to this much.
const SLEEP: Duration = Duration::from_millis(2);

/// A handle to the thread that measures scheduling pauses. Dropping the handle stops the thread.
pub(crate) struct Pauses(Arc<AtomicU64>);

impl Pauses {
    pub(crate) fn watch() -> Pauses {
        let longest = Arc::new(AtomicU64::new(0));
        let (shared, mut woke) = (Arc::downgrade(&longest), now());
        spawn("pauses", move || {
            while let Some(longest) = shared.upgrade() {
                pause(SLEEP);
                // Measure from the previous wake-up instead of from the start of the sleep, so that
                // a stall between two sleeps is also counted.
                let before = std::mem::replace(&mut woke, now());
                let late = woke.since(before).saturating_sub(SLEEP);
                longest.fetch_max(nanos(late), Ordering::Relaxed);
            }
        });
        Pauses(longest)
    }

    /// The longest pause so far, in nanoseconds.
    pub(crate) fn longest(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
