//! The events of a simulation, and their order.

use biglock::raft::ProcessCheck;
use biglock::{Message, NodeId, Time};

use super::client::{Answer, ClientId, Request};

/// A planned event.
pub(super) enum Event {
    /// A message arrives.
    Deliver(Message),
    /// A message of another cluster arrives.
    Foreign(Message),
    /// A preempted thread runs again. The second number identifies it.
    Resumed(NodeId, u64, u64),
    /// The transport of a node has checked the process of the leader.
    ProcessChecked(NodeId, u64, ProcessCheck),
    /// A node's timer fires. It may be outdated.
    Wake(NodeId, u64),
    /// A write of a node ends.
    Written(NodeId, u64),
    /// The state machine of a node finishes a job.
    Applied(NodeId, u64),
    /// A node has written a snapshot of its own to a file.
    Saved(NodeId, u64),
    /// A node has read or written the next piece of a snapshot, or entries for a follower.
    Transferred(NodeId, u64),
    /// A client's request arrives at a node.
    Request(NodeId, Request),
    /// A reply arrives at the client.
    Answer(ClientId, u64, NodeId, Answer),
    /// A client's timer fires.
    Client(ClientId, u64),
}

/// An event and its time. Events at the same time happen in the order in which they were planned.
pub(super) struct Planned {
    pub(super) at: Time,
    pub(super) number: u64,
    pub(super) event: Event,
}

impl PartialEq for Planned {
    fn eq(&self, other: &Planned) -> bool {
        self.number == other.number
    }
}

impl Eq for Planned {}

impl PartialOrd for Planned {
    fn partial_cmp(&self, other: &Planned) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Planned {
    fn cmp(&self, other: &Planned) -> std::cmp::Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}
