//! Delays a misconfiguration warning until its symptom has persisted, to avoid false alarms.

use std::time::Duration;

use biglock::Time;

/// A sign of misconfiguration must persist for this many election timeouts before we warn. For
/// example, a member's address may be unknown at first. If the member is running, it should send us
/// a message within one timeout, which reveals its address.
pub(crate) const TIMEOUTS_UNTIL_WARNING: u32 = 3;

#[derive(Default)]
pub(crate) struct Symptom {
    /// When the symptom first and last occurred. A long gap between occurrences resets this.
    series: Option<Series>,
    pub(crate) is_reported: bool,
}

#[derive(Clone, Copy)]
struct Series {
    first: Time,
    latest: Time,
}

impl Symptom {
    /// Starts the wait anew at the next occurrence.
    pub(super) fn interrupt(&mut self) {
        self.series = None;
    }

    /// Records an occurrence of the symptom. Returns true, only once, when the symptom has kept
    /// recurring for `patience`.
    pub(crate) fn occurs(&mut self, now: Time, patience: Duration) -> bool {
        let first = match self.series {
            Some(Series { first, latest }) if now.since(latest) < patience => first,
            _ => now,
        };
        self.series = Some(Series { first, latest: now });
        now.since(first) >= patience && !std::mem::replace(&mut self.is_reported, true)
    }
}
