//! The state shared by two racing operations and by the checks that follow the race.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use biglock::{Bytes, Payload, Term};

use crate::world::{Cluster, Member, World};

/// How much an operation or a starting state may disrupt a concurrent call, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    /// The call must succeed, unless it needs a leader and the node is not the leader.
    Nothing,
    /// An operator's command may be refused. The leader keeps its term.
    Members,
    /// The leadership may move. Calls that work on any node must still succeed.
    Leadership,
    /// Any call may fail.
    Fault,
}

/// The command that every starting state has already run in its session, with sequence number 1.
///
/// The command is long so that its cached reply makes the session table large. An on-disk state
/// machine persists that table with its applied index, in a *bookmark*. With a large table, later
/// bookmarks hold only the changes instead of a full copy.
pub(super) const EARLIER: &str = match str::from_utf8(&[b'e'; 400]) {
    Ok(text) => text,
    Err(_) => "",
};

/// The state that the two operations and the checks share during one execution.
pub(super) struct Scene {
    pub(super) world: World,
    /// The node on which both operations run.
    pub(super) member: Member,
    /// `peer` and `far` are the IDs of two other voters, and `learner` is the learner's ID. In some
    /// starting states, these nodes do not exist.
    pub(super) peer: u64,
    pub(super) far: u64,
    pub(super) learner: u64,
    pub(super) session: u64,
    record: Mutex<Record>,
}

/// What the operations did and returned, for the checks that follow the race.
#[derive(Default)]
pub(super) struct Record {
    /// Commands that were refused or lost.
    pub(super) never_committed: Vec<Bytes>,
    /// The index and term of each session request that was reported as lost.
    pub(super) lost_requests: Vec<(u64, Term)>,
    /// The reasons that callers were given for the node's stop.
    pub(super) stop_reasons: Vec<String>,
    /// Whether the model has caused a panic in a critical section or a receiving thread.
    pub(super) has_panicked: bool,
    /// How many membership changes were reported as committed, and how many as undecided.
    pub(super) changes: (usize, usize),
    /// Whether something has happened that justifies a new term, such as a fault or a transfer.
    pub(super) may_lose_term: bool,
    /// The nodes that are partitioned from all others.
    pub(super) isolated: Vec<u64>,
    /// Whether an operation has stopped the node.
    pub(super) is_stopped: bool,
    /// Whether an operation has moved the clocks.
    pub(super) has_timer: bool,
    /// True once the checks have begun the final shutdown, which ends any calls that still wait.
    pub(super) is_over: bool,
}

impl Scene {
    pub(super) fn new(cluster: &Cluster, id: u64) -> Arc<Scene> {
        let entries = cluster.world.committed_from(1);
        let mut sessions = entries.iter();
        let session = sessions.find(|(_, entry)| matches!(entry.payload, Payload::Session(_)));
        Arc::new(Scene {
            world: cluster.world.clone(),
            member: cluster.member(id).clone(),
            peer: if id == 2 { 1 } else { 2 },
            far: if id == 3 { 1 } else { 3 },
            learner: cluster.initial_size + 1,
            session: session.expect("every starting state has a session").0,
            record: Mutex::default(),
        })
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops all messages from and to node `id`, until the checks heal the network.
    pub(super) fn isolate(&self, id: u64) {
        // Include one ID beyond the learner's, for a node that may join later.
        (1..=self.learner + 1).for_each(|other| self.world.cut(id, other));
        self.record().isolated.push(id);
    }
}
