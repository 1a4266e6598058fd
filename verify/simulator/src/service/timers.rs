//! Checks a service's timer on the reference instance. All replicas agree on a broken timer, so no
//! comparison between them finds one.

use std::time::Duration;

use biglock::Time;

/// A deadline may stay due for this much log time and this many of the timer's commands. A leader
/// warns after the same time. The count allows for an outage between two commands.
const MAX_TIME_DUE: Duration = Duration::from_secs(1);
const MAX_COMMANDS: u32 = 10;

/// The kind of a log entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Timer,
    Upgrade,
    Other,
}

#[derive(Default)]
pub(super) struct TimerCheck {
    /// The deadline after the previous entry.
    deadline: Option<Time>,
    /// The time of the first of the timer's commands that have all left a deadline due, and their
    /// number.
    failed_commands: Option<(Time, u32)>,
}

impl TimerCheck {
    /// Takes the `deadline` after an entry with the timestamp `time`.
    pub(super) fn on_entry(
        &mut self,
        cause: Cause,
        time: Time,
        deadline: Option<Time>,
    ) -> Result<(), &'static str> {
        let deadline = deadline.filter(|it| *it < Time::NEVER);
        let previous = std::mem::replace(&mut self.deadline, deadline);
        if cause == Cause::Upgrade && previous.is_some() && deadline.is_none() {
            return Err(
                "the upgrade loses the timer: the earlier version has a deadline, and the converted \
                 state has none. Keep the deadlines in the conversion, and implement \
                 `next_deadline` in the new version. If the new version has no timer on purpose, \
                 use a workload that sets no deadline.",
            );
        }
        if deadline.is_none_or(|deadline| deadline > time) {
            self.failed_commands = None;
        } else if cause == Cause::Timer {
            let (since, count) = self.failed_commands.get_or_insert((time, 0));
            *count += 1;
            if *count > MAX_COMMANDS && time.since(*since) > MAX_TIME_DUE {
                return Err(
                    "the timer stays due, so the leader proposes its command at every heartbeat. \
                     That command must remove everything that has expired by `at.time`.",
                );
            }
        }
        Ok(())
    }
}
