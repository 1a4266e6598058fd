//! A leader's timer for [`StateMachine::next_deadline`](crate::StateMachine::next_deadline).
//!
//! The apply thread asks the state machine after each batch, and stores the answer here. The leader
//! thread appends the command when it is due, so it runs no user code. Every new leader applies the
//! first entry of its term, and thus learns the deadline after a restart or a snapshot too.
//!
//! A new leader resumes log time from the last entry, so a failover loses the time since then.
//! While a deadline is pending, an idle leader therefore records the time in no-op entries.

use std::time::Duration;

use super::NodeState;
use crate::Time;
use crate::node::observe::log::StuckTimer;
use crate::node::work::applier::Deadline;
use crate::node::{Events, ProposeError};
use crate::raft::{Payload, StepContext};

/// How long a leader with a pending deadline may append nothing. A leader that has led for less
/// than this records the time at every heartbeat, or frequent failovers would stop log time.
const MAX_IDLE: Duration = Duration::from_secs(1);

/// The leader warns once a deadline has stayed due for this long in spite of its attempts. A few
/// failed attempts are normal, for example during a leadership transfer.
const WARN_AFTER: Duration = Duration::from_secs(1);

/// The timer of one term as leader. All its times are on this node's clock.
#[derive(Default)]
pub(super) struct Timer {
    /// When the state machine needs a command, and that command.
    next: Option<(Time, Result<Payload, String>)>,
    /// The index of the latest command that the timer has appended. Until that entry is applied,
    /// `next` does not reflect it.
    appended: u64,
    /// The latest attempt to append a command.
    last_attempt: Option<Time>,
    /// The first of the consecutive attempts that have left a deadline due.
    first_attempt: Time,
    has_warned: bool,
    /// A warning that has yet to be logged.
    warning: Option<Box<StuckTimer>>,
}

impl NodeState {
    /// Stores the state machine's answer after a batch, unless the node has stepped down meanwhile.
    pub(super) fn set_timer(&mut self, deadline: Option<Box<Deadline>>) {
        if deadline.is_none() && self.timer.is_none() {
            return;
        }
        if let Some(leading) = self.raft.role().leading() {
            let next = deadline.map(|it| (leading.clock_time_at(it.time), it.command));
            self.timer.get_or_insert_default().next = next;
        }
    }

    /// When the leader thread must append the timer's command. At most one is in flight, and
    /// attempts are a heartbeat interval apart, so a deadline that stays due cannot flood the log.
    pub(super) fn timer_due(&self) -> Option<Time> {
        let timer = self.timer.as_ref()?;
        let (due, _) = timer.next.as_ref()?;
        let heartbeat = self.raft.settings().heartbeat;
        let earliest = timer.last_attempt.map_or(Time::ZERO, |at| at + heartbeat);
        (timer.appended <= self.raft.applied()).then_some(earliest.max(*due))
    }

    /// Appends the timer's command if it is due.
    pub(super) fn run_timer(&mut self, at: StepContext) {
        if self.timer_due().is_none_or(|due| at.now < due) {
            return;
        }
        let Some((due, command)) = self.timer.as_ref().and_then(|timer| timer.next.clone()) else {
            return;
        };
        let appended = match command {
            Ok(command) => (self.append_timer_command(at, command)).map_err(StuckTimer::Refused),
            Err(why) => Err(StuckTimer::Unencodable(why)),
        };
        if let Some(timer) = &mut self.timer {
            timer.record_attempt(at.now, due, appended);
        }
    }

    fn append_timer_command(
        &mut self,
        at: StepContext,
        mut command: Payload,
    ) -> Result<u64, ProposeError> {
        self.place_command(at.now, &mut command)?;
        match self.raft.propose(at, command) {
            Ok(position) => Ok(position.index),
            Err(why) => Err(ProposeError::refused(why, self.raft.leader())),
        }
    }

    /// Appends a no-op if a deadline is pending and the leader is idle. Runs at each heartbeat.
    pub(super) fn record_log_time(&mut self, at: StepContext) {
        let is_pending = self.timer.as_ref().is_some_and(|it| it.next.is_some());
        let Some(leading) = self.raft.role().leading().filter(|_| is_pending) else {
            return;
        };
        let max_idle = if at.now < leading.elected_at() + MAX_IDLE {
            self.raft.settings().heartbeat
        } else {
            MAX_IDLE
        };
        let log = self.raft.log();
        let is_idle = leading.clock_time_at(log.last_time()) + max_idle <= at.now;
        // A leader that cannot commit would only pile up no-ops.
        if is_idle && self.raft.commit() == log.last().index {
            // After a refusal, the next heartbeat tries again.
            let _ = self.raft.propose(at, Payload::Noop);
        }
    }

    /// At the end of a critical section, takes the timer's warning, and drops the timer if the node
    /// no longer leads. In a later term, the same log time falls on another time of its clock.
    pub(super) fn settle_timer(&mut self, events: &mut Events) {
        if let Some(timer) = &mut self.timer {
            events.stuck_timer = timer.warning.take();
            if self.raft.role().leading().is_none() {
                self.timer = None;
            }
        }
    }
}

impl Timer {
    /// Records the attempt to append the command that was `due`, with its index or its refusal.
    fn record_attempt(&mut self, now: Time, due: Time, appended: Result<u64, StuckTimer>) {
        if self.last_attempt.replace(now).is_none_or(|last| last < due) {
            self.first_attempt = now;
        }
        let problem = match appended {
            Ok(index) => {
                self.appended = index;
                StuckTimer::StaysDue
            }
            Err(problem) => problem,
        };
        if !self.has_warned && self.first_attempt + WARN_AFTER <= now {
            (self.has_warned, self.warning) = (true, Some(Box::new(problem)));
        }
    }
}
