//! The events of a simulation, and their order.

use biglock::raft::ProcessCheck;
use biglock::{Message, NodeId, Time};

use super::backup::BackupStep;
use super::client::{Answer, ClientId, Request};
use super::recording::Cause;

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
    /// The caller of a backup takes its next step.
    BackupContinues(NodeId, u64, BackupStep),
    /// A client's request arrives at a node.
    Request(NodeId, Request),
    /// A reply arrives at the client.
    Answer(ClientId, u64, NodeId, Answer),
    /// A client's timer fires.
    Client(ClientId, u64),
}

impl Event {
    /// The node that handles the event, and the event for the picture of a failure.
    pub(super) fn cause(&self) -> Option<(NodeId, Cause)> {
        let (id, what) = match self {
            Event::Deliver(it) => return Some((it.to, Cause::Message(it.clone()))),
            Event::Foreign(it) => return Some((it.to, Cause::ForeignMessage(it.clone()))),
            Event::Resumed(id, ..) => (id, "continues a preempted thread"),
            Event::ProcessChecked(id, ..) => (id, "gets a report that its leader has ended"),
            Event::Wake(id, _) => (id, "wakes a thread"),
            Event::Written(id, _) => (id, "ends a write"),
            Event::Applied(id, _) => (id, "ends a job of its state machine"),
            Event::Saved(id, _) => (id, "has saved a snapshot"),
            Event::Transferred(id, _) => (id, "ends an access for a follower or a snapshot"),
            Event::BackupContinues(id, ..) => (id, "continues a backup"),
            Event::Request(id, _) => (id, "gets the request of a client"),
            Event::Answer(..) | Event::Client(..) => return None,
        };
        Some((*id, Cause::Other(what)))
    }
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
