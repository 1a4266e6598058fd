//! Simulates a pause of a whole process, as by SIGSTOP or the migration of a virtual machine. The
//! clock keeps running, and whatever was due during the pause happens afterwards, in any order.

use std::time::Duration;

use biglock::Time;

use super::{LAG, Machine};
use crate::{Context, between};

/// The latest pause of a process.
#[derive(Default)]
pub(super) struct Pause {
    end: Time,
    /// When the sleeping threads notice their expired timers, shortly after `end`. Calls, messages
    /// and write completions can be handled before then.
    pub(super) timers_fire: Time,
}

impl Machine {
    /// Pauses the process for this long. It accepts no calls in that time.
    pub(crate) fn pause(&mut self, context: &mut Context, time: Duration) {
        let end = context.now + time;
        let timers_fire = end + between(&mut context.random, &LAG);
        if let Some(node) = &mut self.node {
            node.pause = Pause { end, timers_fire };
            node.callers.resumed = self.clock.at(end);
        }
    }

    pub(crate) fn is_paused(&self, now: Time) -> bool {
        self.node.as_ref().is_some_and(|node| now < node.pause.end)
    }

    /// If the process is paused, returns a time shortly after the pause, to which the current event
    /// must be postponed.
    pub(crate) fn postpone_event(&self, context: &mut Context) -> Option<Time> {
        let end = self.node.as_ref()?.pause.end;
        (context.now < end).then(|| end + between(&mut context.random, &LAG))
    }
}
