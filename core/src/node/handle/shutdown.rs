//! A leader that is shut down first transfers its leadership.

use std::time::Duration;

use super::{Node, NodeThreads, WaiterKind};
use crate::Outside;
use crate::lock::WaitState;
use crate::raft::TransferRefused;

/// The longest wait for a successor. An election takes milliseconds.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

impl Node {
    /// Transfers the leadership before this node stops, unless the current thread is one that the
    /// transfer needs. With a [manual clock](crate::Clock::manual) the wait might not end.
    pub(super) fn hand_over(&self, outside: &mut Outside) {
        let is_own = self.joinable().iter().any(|thread| thread.is_current());
        if !is_own && !self.internals().monitor().clock().is_manual() {
            self.internals().hand_over_leadership(outside);
        }
    }
}

impl NodeThreads {
    /// If this node leads, transfers the leadership to the first voter that confirms the complete
    /// log. Waits until this node knows the next leader, but not longer than the shortest election
    /// timeout, and a second at most. Returns whether another node leads.
    ///
    /// [`Node::shutdown`] does this first. A program that stops a node in another way can call it.
    pub fn hand_over_leadership(&self, outside: &mut Outside) -> bool {
        let begun = self.hand_over(outside, |raft, at| {
            let begun = raft.transfer_to_any(at);
            begun.then_some(()).ok_or(TransferRefused::NotLeader)
        });
        begun.is_ok() && self.await_successor(outside)
    }

    /// Waits until another node leads, the transfer is given up, or time is up.
    fn await_successor(&self, outside: &mut Outside) -> bool {
        self.monitor().enter(outside, "look who leads", |section| {
            let timeout = section.raft.settings().election_timeout_min;
            let by = section.now() + timeout.min(LONGEST_WAIT);
            section.wait_checked(WaiterKind::Callers, "the transfer", move |state, now| {
                let raft = &state.raft;
                let leads = raft.leader() == Some(raft.id());
                let gave_up = leads && raft.transferring_to().is_none();
                if raft.leader().is_some() && !leads {
                    WaitState::Ready(true)
                } else if gave_up || by <= now || state.stopped().is_some() {
                    WaitState::Ready(false)
                } else {
                    WaitState::NotBefore(Some(by))
                }
            })
        })
    }
}
