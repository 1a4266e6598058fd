//! When each host name is resolved again, and when the key file is read again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use biglock::Time;

use crate::last_error::LastError;
use crate::peers::NodeAddress;

/// The shortest time from the end of a lookup to the next one.
pub(crate) const SHORTEST_PAUSE: Duration = Duration::from_millis(50);

/// What is looked up again and again, because it may change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    KeyFile,
    Host(NodeAddress),
}

/// The lookups of one subject.
#[derive(Default)]
pub(crate) struct Schedule {
    /// When the next one begins: never while one runs.
    pub(crate) due: Time,
    /// The earliest time for the next one.
    pub(crate) not_before: Time,
    pub(crate) last_error: LastError,
}

#[derive(Default)]
pub(crate) struct Lookups(pub(crate) BTreeMap<Subject, Schedule>);

impl Lookups {
    /// Replaces the host names. A new one is due at once.
    pub(super) fn set_hosts(&mut self, names: BTreeSet<NodeAddress>) {
        self.0.retain(|subject, _| match subject {
            Subject::Host(name) => names.contains(name),
            Subject::KeyFile => true,
        });
        for name in names {
            self.0.entry(Subject::Host(name)).or_default();
        }
    }

    /// Resolves this name again as soon as possible, unless a lookup of it runs.
    pub(super) fn hurry(&mut self, name: &NodeAddress) {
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
        let (subject, schedule) = self.0.iter_mut().find(|(_, it)| it.due <= now)?;
        schedule.due = Time::NEVER;
        Some(subject.clone())
    }
}
