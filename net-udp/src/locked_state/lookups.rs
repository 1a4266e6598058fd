//! When each host name is resolved again, and when the key file is read again. A plain value,
//! which a client uses for its host names, too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use biglock::Time;

use crate::authentication::Keys;
use crate::last_error::LastError;
use crate::peers::NodeAddress;

/// The time between two lookups of a subject, unless a node is silent.
const INTERVAL: Duration = Keys::INTERVAL;

/// The shortest time from the end of a lookup to the next one.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);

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
    not_before: Time,
    last_error: LastError,
}

#[derive(Default)]
pub(crate) struct Lookups(pub(crate) BTreeMap<Subject, Schedule>);

impl Lookups {
    /// Replaces the host names. A new one is due at once.
    pub(crate) fn set_hosts(&mut self, names: BTreeSet<NodeAddress>) {
        self.0.retain(|subject, _| match subject {
            Subject::Host(name) => names.contains(name),
            Subject::KeyFile => true,
        });
        for name in names {
            self.0.entry(Subject::Host(name)).or_default();
        }
    }

    /// Resolves this name again as soon as possible, unless a lookup of it runs.
    pub(crate) fn hurry(&mut self, name: &NodeAddress) {
        if let Some(schedule) = self.0.get_mut(&Subject::Host(name.clone()))
            && schedule.due != Time::NEVER
        {
            schedule.due = schedule.due.min(schedule.not_before);
        }
    }

    pub(crate) fn is_running(&self, name: &NodeAddress) -> bool {
        let schedule = self.0.get(&Subject::Host(name.clone()));
        schedule.is_some_and(|schedule| schedule.due == Time::NEVER)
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

    /// Ends a lookup, and returns whether it failed for another reason than the one before. `None`
    /// if the subject is no longer in use.
    pub(crate) fn finish<T>(
        &mut self,
        now: Time,
        subject: &Subject,
        found: &Result<T, impl ToString>,
    ) -> Option<bool> {
        let schedule = self.0.get_mut(subject)?;
        (schedule.due, schedule.not_before) = (now + INTERVAL, now + SHORTEST_PAUSE);
        Some(schedule.last_error.is_new(found))
    }
}
