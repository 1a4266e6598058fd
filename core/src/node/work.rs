//! The values that a thread takes out of a critical section and uses after releasing the lock:
//! messages, results for callers, disk writes, and jobs for the state machine.

pub(super) mod applier;
pub(super) mod bookmarks;
pub(super) mod command_check;
pub(super) mod command_notes;
pub(super) mod command_watch;
pub(crate) mod decoding;
pub(super) mod responder;
pub(super) mod snapshot_data;
pub(super) mod stored_registry;

use self::applier::{Applier, Job};
use self::responder::Completion;
use super::{Events, Leadership};
use crate::lock::opaque_debug;
use crate::raft::{Entries, Members, Mismatch, NodeId, ProcessCheck, Write};
use crate::{Message, Storage};

/// The work that a critical section produced. After releasing the lock, the thread does it in this
/// order: send messages, answer callers, write to storage, apply entries.
#[must_use = "what a section decided has to be carried out"]
#[derive(Default)]
pub struct Work {
    /// Messages to send now.
    pub messages: Vec<Message>,
    /// Callers whose wait is over, with their results.
    pub told: Vec<Completion>,
    /// A batch to write, and the storage, which must be returned through `NodeState::finish_write`.
    pub write: Option<(Box<dyn Storage>, Write)>,
    /// A job to run, and the state machine, which must be returned through `NodeState::finish_job`.
    pub job: Option<(Applier, Job)>,
    /// A new term or leader to log. Its sequence number, starting at 1, shows the true order when
    /// two threads log their changes concurrently.
    pub news: Option<(u64, Leadership)>,
    /// The events to log. Debug-level events are only collected if that level is enabled.
    pub events: Events,
    /// A new membership to pass to the transport, with a sequence number to keep changes in order.
    pub members: Option<(u64, Members)>,
    /// A change to log: `Some(true)` if this node was just removed from its cluster, `Some(false)`
    /// if it has become a member again.
    pub removal: Option<bool>,
    /// Entries removed from the Raft log, handed over so that they are freed without the lock.
    pub discarded: Vec<Entries>,
    /// Newly found data directory mismatches to log, such as a peer from another cluster.
    pub mismatches: Vec<(NodeId, Mismatch)>,
    /// A request for the transport's failure detector to probe the leader.
    pub process_check: Option<ProcessCheck>,
}

opaque_debug!(Work);

impl Work {
    /// Whether there is anything to log, or a new membership to pass to the transport.
    pub(crate) fn has_changes(&self) -> bool {
        let has_others = self.members.is_some() || self.removal.is_some();
        self.news.is_some() || has_others || !self.mismatches.is_empty() || !self.events.is_empty()
    }
}
