//! The events of a simulation.

use biglock::raft::ProcessCheck;
use biglock::{Message, NodeId};

use super::backup::BackupStep;
use super::client::{Answer, ClientId, Request};
use super::recording::Cause;

/// An event in the simulator's queue.
pub(super) enum Event {
    /// A message arrives.
    Deliver(Message),
    /// A message from another cluster arrives.
    Foreign(Message),
    /// An event within a node. The `u64` is the machine's boot count when the event was scheduled,
    /// so that the event can be ignored if the node has restarted since.
    Node(NodeId, u64, NodeEvent),
    /// A node's failure detector finishes probing the leader's process. The `u64` is the probing
    /// machine's boot count.
    ProcessChecked(NodeId, u64, ProcessCheck),
    /// A client's request arrives at a node.
    Request(NodeId, Request),
    /// A reply arrives at the client.
    Answer(ClientId, u64, NodeId, Answer),
    /// A client's timer fires.
    Client(ClientId, u64),
}

/// An event within a node.
pub(super) enum NodeEvent {
    /// The preempted thread with this number runs again.
    Resumed(u64),
    /// The node's timer fires. The event may be stale, because timers are never cancelled.
    Wake,
    /// A storage write completes.
    Written,
    /// The state machine finishes a job.
    Applied,
    /// The snapshot thread finishes writing the node's own snapshot to a file.
    Saved,
    /// The transfer thread finishes one operation: reading or writing a snapshot chunk, reading
    /// entries for a follower, or checking that the storage's files still exist.
    Transferred,
    /// The real storage's background thread runs the jobs that are due.
    StorageJobs,
    /// The caller of a backup takes its next step.
    BackupContinues(BackupStep),
}

impl Event {
    /// The node that handles the event, or `None` if a client does.
    pub(super) fn node(&self) -> Option<NodeId> {
        match self {
            Event::Deliver(message) | Event::Foreign(message) => Some(message.to),
            Event::Node(id, ..) | Event::ProcessChecked(id, ..) | Event::Request(id, _) => {
                Some(*id)
            }
            Event::Answer(..) | Event::Client(..) => None,
        }
    }

    /// The node that handles this event, and a description of the event for the failure diagram.
    /// Returns `None` if a client handles it.
    pub(super) fn cause(&self) -> Option<(NodeId, Cause)> {
        let (id, what) = match self {
            Event::Deliver(message) => return Some((message.to, Cause::Message(message.clone()))),
            Event::Foreign(message) => {
                return Some((message.to, Cause::ForeignMessage(message.clone())));
            }
            Event::Node(id, _, NodeEvent::Resumed(_)) => (id, "continues a preempted thread"),
            Event::ProcessChecked(id, ..) => (id, "gets a report that its leader has ended"),
            Event::Node(id, _, NodeEvent::Wake) => (id, "wakes a thread"),
            Event::Node(id, _, NodeEvent::Written) => (id, "ends a write"),
            Event::Node(id, _, NodeEvent::Applied) => (id, "ends a job of its state machine"),
            Event::Node(id, _, NodeEvent::Saved) => (id, "has saved a snapshot"),
            Event::Node(id, _, NodeEvent::Transferred) => (id, "ends an access to its files"),
            Event::Node(id, _, NodeEvent::BackupContinues(_)) => (id, "continues a backup"),
            Event::Node(id, _, NodeEvent::StorageJobs) => (id, "runs the jobs of its storage"),
            Event::Request(id, _) => (id, "gets the request of a client"),
            Event::Answer(..) | Event::Client(..) => return None,
        };
        Some((*id, Cause::Other(what)))
    }
}
