//! Questions to the transport whether the process of the leader has ended, and their answers.

use super::{NodeState, NodeThreads};
use crate::raft::ProcessCheck;
use crate::{Inbox, Outside, Time};

impl NodeState {
    /// Handles the answer to a question. Returns whether the leader is taken for ended now.
    pub fn process_ended(&mut self, now: Time, check: ProcessCheck) -> bool {
        let at = self.at(now);
        self.measures.counts.leader_ends_reported += 1;
        self.stopped().is_none() && self.raft.process_ended(at, check)
    }
}

impl NodeThreads {
    /// Handles the answer of the transport that the process of a node has ended.
    pub fn process_ended(&self, outside: &mut Outside, check: ProcessCheck) {
        let (has_ended, work) =
            self.monitor()
                .enter(outside, "note that a process ended", |section| {
                    let now = section.now();
                    let has_ended = section.process_ended(now, check);
                    (has_ended, section.take_work())
                });
        if has_ended {
            log_end(outside, self.id(), check.node);
        }
        self.run_effects(outside, work);
    }
}

/// Logs that the leader has ended. The log may block, so this takes the thread's permission.
fn log_end(_: &Outside, node: crate::NodeId, leader: crate::NodeId) {
    let (node, leader) = (node.0, leader.0);
    tracing::info!(node, leader, "the process of the leader has ended");
}

impl Inbox {
    /// Reports that the process of a node has ended, in answer to
    /// [`Transport::check_process`](crate::Transport::check_process). A wrong report costs one
    /// pre-vote at most, as long as the node exchanges messages with its leader.
    pub fn process_ended(&self, outside: &mut Outside, check: ProcessCheck) {
        self.node().process_ended(outside, check);
    }
}
