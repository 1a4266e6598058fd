//! The leader thread, which sends heartbeats and does the other timer-driven work on every node.
//!
//! Winning an election usually does not have to wake the leader thread. On a voting follower, that
//! thread sleeps until one heartbeat interval after the election deadline, unless it has other
//! work. If the node wins, the thread's own timer therefore fires in time for the next heartbeat.
//! This does not apply to leaders and non-voting nodes, which have no election deadline.

use super::{NodeThreads, WaitOrStop};
use crate::Outside;
use crate::lock::WaitState;
use crate::node::{Stopped, WaiterKind::Leader};

impl NodeThreads {
    /// The **leader thread**: sends heartbeats while this node is the leader. On every node, it
    /// also retries unanswered reads, times out requests, and asks the failure detector about a
    /// silent leader. It never waits for the disk, so a slow disk cannot delay heartbeats. Returns
    /// when the node stops.
    #[doc(hidden)]
    pub fn leader_loop(&self, outside: &mut Outside) {
        self.run_loop(outside, |outside| self.leader_iteration(outside));
    }

    /// One iteration of the leader thread: waits until heartbeats or other periodic tasks are due,
    /// and runs them.
    ///
    /// # Errors
    /// If the node stopped.
    #[doc(hidden)]
    pub fn leader_iteration(&self, outside: &mut Outside) -> Result<(), Stopped> {
        let work = self.monitor.enter(outside, "send heartbeats", |section| {
            section.wait_or_stop(Leader, "the next heartbeat", |state, now| {
                match state.tick_due() {
                    Some(due) => WaitState::ready_if(due <= now, Some(due)),
                    None => WaitState::NotBefore(state.earliest_heartbeat(now)),
                }
            })?;
            let now = section.now();
            section.tick(now);
            Ok(section.take_messages())
        })?;
        self.run_effects(outside, work);
        Ok(())
    }
}
