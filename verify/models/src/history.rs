//! Records the events of one execution of a model, so that it can be drawn as a diagram.

mod drawing;
#[cfg(test)]
mod tests;

pub use drawing::of_threads;

use biglock::lock::Step;
use biglock::node::NodeState;
use biglock::raft::{HardState, Raft, RoleKind};
use biglock::{Message, NodeId};

/// The part of a node's state that diagrams show. It is small, so that it is cheap to record at
/// every step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct View {
    /// Term and vote.
    pub hard_state: HardState,
    /// The role.
    pub role: RoleKind,
    /// The current leader, if the node knows it.
    pub leader: Option<NodeId>,
    /// The nodes that granted their vote in the current campaign, as a bit set: bit `n` is node
    /// `n`.
    pub granted: u16,
    /// The nodes that refused their vote in the current campaign, as a bit set.
    pub refused: u16,
    /// Whether term and vote are durable.
    pub durable: bool,
    /// Whether the node has stopped.
    pub stopped: bool,
    /// The last index of the log.
    pub last: u64,
    /// The commit index.
    pub commit: u64,
    /// The last applied index.
    pub applied: u64,
}

impl View {
    /// Captures the current state of a node.
    pub fn of(shared: &NodeState) -> View {
        View::of_raft(&shared.raft, shared.stopped().is_some())
    }

    /// Captures the state of a bare `Raft`, for programs that drive the protocol with their own
    /// threads and have no `NodeState`.
    #[doc(hidden)]
    pub fn of_raft(raft: &Raft, stopped: bool) -> View {
        let bits = |ids: &mut dyn Iterator<Item = &NodeId>| ids.fold(0, |set, id| set | 1 << id.0);
        let tally = raft.role().tally();
        View {
            hard_state: raft.hard_state(),
            role: raft.role().kind(),
            leader: raft.leader(),
            granted: tally.map_or(0, |tally| bits(&mut tally.granted.iter())),
            refused: tally.map_or(0, |tally| bits(&mut tally.refused.keys())),
            durable: raft.is_hard_state_durable(),
            stopped,
            last: raft.log().last().index,
            commit: raft.commit(),
            applied: raft.applied(),
        }
    }

    /// The differences between `self` and `next`, in words.
    pub fn changes(&self, next: &View) -> Vec<String> {
        let mut changes = Vec::new();
        let (old, new) = (self.hard_state, next.hard_state);
        if old.term != new.term {
            changes.push(format!("term {} -> {}", old.term.0, new.term.0));
        }
        if old != new
            && let Some(id) = new.voted_for
        {
            changes.push(format!("votes for {}", id.0));
        }
        if self.role != next.role {
            changes.push(format!("{} -> {}", self.role, next.role));
        }
        if self.leader != next.leader {
            changes.push(match next.leader {
                Some(id) => format!("leader {}", id.0),
                None => "no leader".into(),
            });
        }
        if next.granted != 0 && self.granted != next.granted {
            changes.push(format!("granted by {}", members(next.granted)));
        }
        if next.refused != 0 && self.refused != next.refused {
            changes.push(format!("refused by {}", members(next.refused)));
        }
        if !self.durable && next.durable {
            changes.push("that is durable".into());
        }
        if self.last != next.last {
            changes.push(format!("log up to {}", next.last));
        }
        if self.commit != next.commit {
            changes.push(format!("committed up to {}", next.commit));
        }
        if self.applied != next.applied {
            changes.push(format!("applied up to {}", next.applied));
        }
        if self.stopped != next.stopped {
            changes.push("stopped".into());
        }
        changes
    }
}

fn members(set: u16) -> String {
    let ids: Vec<String> = (0..16)
        .filter(|id| set & (1 << id) != 0)
        .map(|id| id.to_string())
        .collect();
    format!("{{{}}}", ids.join(","))
}

/// Something that a thread did during an execution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A thread took a step in a critical section, such as acquiring or releasing the lock.
    Section {
        /// The node that owns the lock. Locks that belong to no node get IDs starting at
        /// [`FIRST_MONITOR`](biglock_verify_report::diagram::FIRST_MONITOR).
        node: NodeId,
        /// The name of the lock, if it belongs to no node. It may be empty.
        lock: &'static str,
        /// The thread.
        thread: &'static str,
        /// The name of the critical section.
        section: &'static str,
        /// The step.
        step: Step,
        /// The node's state at this step. `None` if the thread does not hold the lock, or if the
        /// lock belongs to no node.
        view: Option<View>,
    },
    /// A thread handles a Raft message in its current critical section.
    Handles {
        /// The thread.
        thread: &'static str,
        /// The message.
        message: Message,
    },
    /// A thread handles a message that is described in free text. Used by programs that have no
    /// Raft nodes.
    Receives {
        /// The thread.
        thread: &'static str,
        /// The message.
        text: String,
    },
    /// A thread sent a message, without holding the lock.
    Sent {
        /// The thread.
        thread: &'static str,
        /// The message.
        message: Message,
    },
    /// A thread wrote a batch to disk, without holding the lock.
    Wrote {
        /// The node whose disk it is.
        node: NodeId,
        /// The thread.
        thread: &'static str,
        /// Term and vote.
        hard_state: HardState,
        /// The log entries in the batch, as (first index, count).
        log: Option<(u64, usize)>,
    },
    /// A thread changed the data guarded by a lock that belongs to no Raft node.
    Changed {
        /// The thread.
        thread: &'static str,
        /// A description of the data after the change.
        text: String,
    },
    /// A free-text remark for the diagram.
    Note {
        /// The thread.
        thread: &'static str,
        /// The text of the remark.
        text: &'static str,
    },
}

impl Event {
    /// The thread of this event.
    pub fn thread(&self) -> &'static str {
        match self {
            Event::Section { thread, .. }
            | Event::Handles { thread, .. }
            | Event::Receives { thread, .. }
            | Event::Sent { thread, .. }
            | Event::Wrote { thread, .. }
            | Event::Changed { thread, .. }
            | Event::Note { thread, .. } => thread,
        }
    }

    /// The name of this event's thread, as a mutable reference.
    pub fn thread_mut(&mut self) -> &mut &'static str {
        match self {
            Event::Section { thread, .. }
            | Event::Handles { thread, .. }
            | Event::Receives { thread, .. }
            | Event::Sent { thread, .. }
            | Event::Wrote { thread, .. }
            | Event::Changed { thread, .. }
            | Event::Note { thread, .. } => thread,
        }
    }
}
