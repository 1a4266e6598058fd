//! Decides whether a symptom of wrong wiring lasts long enough for a warning. A plain value.

use std::time::Duration;

use biglock::Time;

/// A member that runs sends a message within one election timeout, and so shows its address.
pub(crate) const TIMEOUTS_UNTIL_WARNING: u32 = 3;

#[derive(Default)]
pub(crate) struct Symptom {
    /// The first and the latest occurrence. A long pause begins another series.
    series: Option<(Time, Time)>,
    pub(crate) is_reported: bool,
}

impl Symptom {
    /// Records an occurrence. Returns true once, when a series has lasted for `patience`.
    pub(crate) fn occurs(&mut self, now: Time, patience: Duration) -> bool {
        let first = match self.series {
            Some((first, latest)) if now.since(latest) < patience => first,
            _ => now,
        };
        self.series = Some((first, now));
        now.since(first) >= patience && !std::mem::replace(&mut self.is_reported, true)
    }
}
