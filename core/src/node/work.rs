//! What crosses the border: values that a critical section hands to its thread, which uses them
//! without the lock.

pub(super) mod applier;
pub(super) mod bookmarks;
pub(super) mod command_notes;
pub(super) mod command_watch;
pub(crate) mod decoding;
pub(super) mod responder;
pub(super) mod snapshot_data;

use self::applier::{Applier, Job};
use self::responder::Completion;
use super::{Events, Leadership};
use crate::lock::opaque_debug;
use crate::raft::{Entries, Members, Mismatch, NodeId, ProcessCheck, Write};
use crate::{Message, Storage};

/// The work that a section leaves for its thread, to do without the lock, in this order: send,
/// answer callers, write, apply.
#[must_use = "what a section decided has to be carried out"]
#[derive(Default)]
pub struct Work {
    /// Messages to send now.
    pub messages: Vec<Message>,
    /// Callers whose wait is over, with their results.
    pub told: Vec<Completion>,
    /// A batch to write, and the storage. `NodeState::finish_write` takes the storage back.
    pub write: Option<(Box<dyn Storage>, Write)>,
    /// What to apply, and the replicated state. `NodeState::finish_job` takes the state back.
    pub job: Option<(Applier, Job)>,
    /// The new leadership, if it changed, for the log. The number, starting at 1, gives the order
    /// of changes that two threads log at the same time.
    pub news: Option<(u64, Leadership)>,
    /// What changed, for the log at level debug. Empty unless that is enabled.
    pub events: Events,
    /// The new members, if they changed, for the transport. Numbered like `news`.
    pub members: Option<(u64, Members)>,
    /// Whether this node was removed from its cluster, if that changed, for the log.
    pub removal: Option<bool>,
    /// Entries that left the log, to be freed.
    pub discarded: Vec<Entries>,
    /// Nodes whose data directories do not fit to this one, for the log.
    pub mismatches: Vec<(NodeId, Mismatch)>,
    /// A question for the transport.
    pub process_check: Option<ProcessCheck>,
}

opaque_debug!(Work);

impl Work {
    /// Whether it has anything for the log, or new members for the transport.
    pub(crate) fn has_changes(&self) -> bool {
        let has_others = self.members.is_some() || self.removal.is_some();
        self.news.is_some() || has_others || !self.mismatches.is_empty() || !self.events.is_empty()
    }
}
