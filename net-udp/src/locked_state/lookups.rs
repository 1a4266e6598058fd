//! Schedules the periodic *lookups*: resolving each host name, and reloading the key file. It does
//! no I/O. Clients also use it for their host names.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use biglock::Time;

use crate::authentication::Keys;
use crate::last_error::LastError;
use crate::peers::NodeAddress;

/// The normal interval between lookups. An unresponsive peer's host name is resolved sooner.
const INTERVAL: Duration = Keys::INTERVAL;

/// The minimum pause between two lookups of the same host name.
pub(crate) const SHORTEST_PAUSE: Duration = Duration::from_millis(50);

/// What a periodic lookup refreshes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    KeyFile,
    Host(NodeAddress),
}

/// The lookup schedule for one host name, or for the key file.
#[derive(Default)]
pub(crate) struct Schedule {
    /// When the next lookup starts. `Time::NEVER` while a lookup is running.
    pub(crate) due: Time,
    /// The earliest time to which `hurry` can move the next lookup.
    pub(crate) not_before: Time,
    last_error: LastError,
    /// Whether the latest lookup has succeeded. False until the first one ends.
    has_succeeded: bool,
}

#[derive(Default)]
pub(crate) struct Lookups(pub(crate) BTreeMap<Subject, Schedule>);

impl Lookups {
    /// Replaces the set of host names to resolve. New names are due immediately.
    pub(crate) fn set_hosts(&mut self, names: BTreeSet<NodeAddress>) {
        self.0.retain(|subject, _| match subject {
            Subject::Host(name) => names.contains(name),
            Subject::KeyFile => true,
        });
        for name in names {
            self.0.entry(Subject::Host(name)).or_default();
        }
    }

    /// Schedules the next lookup of `name` as early as possible, unless one is already running.
    pub(crate) fn hurry(&mut self, name: &NodeAddress) {
        if let Some(schedule) = self.0.get_mut(&Subject::Host(name.clone()))
            && schedule.due != Time::NEVER
        {
            schedule.due = schedule.due.min(schedule.not_before);
        }
    }

    /// When the next lookup begins.
    pub(crate) fn due(&self) -> Time {
        let times = self.0.values().map(|schedule| schedule.due);
        times.min().unwrap_or(Time::NEVER)
    }

    /// Begins a lookup that is due.
    pub(crate) fn begin(&mut self, now: Time) -> Option<Subject> {
        let mut all = self.0.iter_mut();
        let (subject, schedule) = all.find(|(_, schedule)| schedule.due <= now)?;
        schedule.due = Time::NEVER;
        Some(subject.clone())
    }

    /// Records the end of a lookup, and schedules the next one. Returns whether it failed with a
    /// new error, or `None` if `subject` has been removed from the schedule in the meantime.
    pub(crate) fn finish<T>(
        &mut self,
        now: Time,
        subject: &Subject,
        found: &Result<T, impl ToString>,
    ) -> Option<bool> {
        let schedule = self.0.get_mut(subject)?;
        (schedule.due, schedule.not_before) = (now + INTERVAL, now + SHORTEST_PAUSE);
        schedule.has_succeeded = found.is_ok();
        Some(schedule.last_error.is_new(found))
    }

    /// The host names whose latest lookup has failed, or whose first one has not ended.
    pub(crate) fn unresolved(&self) -> impl Iterator<Item = &NodeAddress> {
        self.0
            .iter()
            .filter_map(|(subject, schedule)| match subject {
                Subject::Host(name) if !schedule.has_succeeded => Some(name),
                _ => None,
            })
    }
}
