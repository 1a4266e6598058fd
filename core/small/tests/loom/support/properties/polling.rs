//! A node whose threads poll with `SmallNode::sleep` may do its work late, within a limit.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock_lock::Step;
use biglock_raft::{RoleKind, Settings};

#[derive(Default)]
pub(super) struct Polling {
    /// The threads that have called `sleep`, and whether each is in that call now.
    threads: BTreeMap<&'static str, bool>,
    /// The time that the node was granted since it last had no work left.
    delay: Duration,
}

impl Polling {
    pub(super) fn unlocks(&mut self, thread: &'static str, section: &str, step: Step) {
        if section == "sleep" {
            self.threads.insert(thread, matches!(step, Step::Waits(_)));
        }
    }

    pub(super) fn is_used(&self) -> bool {
        !self.threads.is_empty()
    }

    pub(super) fn has_slept(&self, thread: &'static str) -> bool {
        self.threads.contains_key(thread)
    }

    pub(super) fn has_caught_up(&mut self) {
        self.delay = Duration::ZERO;
    }

    /// A leader must act before its followers time out. Any other node may sleep through a whole
    /// election timeout before it looks at its deadline.
    pub(super) fn may_take_longer(&self, role: RoleKind, settings: &Settings) -> bool {
        let limit = match role {
            RoleKind::Leader => settings.election_timeout_min - settings.heartbeat,
            _ => 2 * settings.election_timeout_max,
        };
        self.delay + step(settings) < limit && self.threads.values().any(|sleeps| *sleeps)
    }

    pub(super) fn grant_time(&mut self, settings: &Settings) -> Duration {
        self.delay += step(settings);
        step(settings)
    }
}

/// The tests do not see when a sleep ends, so they move the clock in such steps.
fn step(settings: &Settings) -> Duration {
    settings.heartbeat / 3
}
