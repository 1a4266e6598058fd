//! The state shared by two racing operations and by the checks that follow the race.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use biglock::{Bytes, Payload, Term};

use crate::world::{Cluster, Member, World};

/// The worst that an operation or a starting state may do to a call beside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    /// The call must succeed, if the node has the role for it.
    Nothing,
    /// An operator's command may be refused. The leader keeps its term.
    Members,
    /// The leadership may move. Calls that work on any node must still succeed.
    Leadership,
    /// Any call may fail.
    Fault,
}

/// The command with the sequence number 1 in the session of every starting state. Its reply makes
/// the table of sessions so long that the next bookmarks contain only changes.
pub(super) const EARLIER: &str = match str::from_utf8(&[b'e'; 400]) {
    Ok(text) => text,
    Err(_) => "",
};

/// One execution of a pair.
pub(super) struct Scene {
    pub(super) world: World,
    /// The node on which both operations run.
    pub(super) member: Member,
    /// Two other voters, and the learner. A starting state may lack them.
    pub(super) peer: u64,
    pub(super) far: u64,
    pub(super) learner: u64,
    pub(super) session: u64,
    record: Mutex<Record>,
}

/// What has happened, for the checks after the pair.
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
    /// The changes of the members that were reported as committed, and as undecided.
    pub(super) changes: (usize, usize),
    /// Whether an operation has happened that may cost the leader its term.
    pub(super) may_lose_term: bool,
    /// The nodes that no message reaches or leaves.
    pub(super) isolated: Vec<u64>,
    /// Whether an operation has stopped the node.
    pub(super) is_stopped: bool,
    /// Whether an operation has moved the clocks.
    pub(super) has_timer: bool,
    /// Whether the checks stop the node, to end the waits whose goals were not reached.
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
            learner: cluster.founders + 1,
            session: session.expect("every starting state has a session").0,
            record: Mutex::default(),
        })
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops all messages from and to this node, until the checks mend the network.
    pub(super) fn isolate(&self, id: u64) {
        // A node may join later.
        (1..=self.learner + 1).for_each(|other| self.world.cut(id, other));
        self.record().isolated.push(id);
    }
}
