//! When each host name is resolved again, and when the key file is read again.

use std::collections::{BTreeMap, BTreeSet};

use biglock::Time;

use crate::last_error::LastError;
use crate::peers::NodeAddress;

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
