//! **Under the lock**: the state that a node's threads share, and the bodies of the critical
//! sections. No code in this folder blocks, and none has an [`Outside`](crate::Outside).
//!
//! Each method takes the time and an input, passes them to [`Raft`], and leaves the resulting
//! [`Work`](super::Work) to its thread. [`NodeThreads`](super::NodeThreads) calls the methods with
//! the lock held. A simulator calls them one after the other.

mod apply;
mod apply_pause;
mod disk;
mod lost_data;
mod no_room;
mod pending;
mod protocol;
mod reports;
mod requests;
pub(super) mod snapshots;
mod take_work;
#[cfg(test)]
mod tests;
pub(super) mod wait_condition;
pub(super) mod wake_ups;
mod watches;

use std::collections::BTreeSet;
use std::time::Duration;

use self::pending::PendingRequests;
use self::watches::Watches;
use super::observe::log::EventLog;
use super::observe::measures::Measures;
use super::{Applier, Completion, FrozenSnapshot, Leadership, StateMachine, Stopped};
use crate::lock::opaque_debug;
use crate::raft::{
    Ballot, Entry, Mismatch, NodeId, Position, ProcessCheck, Raft, StepContext, Term, Write,
};
use crate::{Storage, StorageError, Time};

/// Identifies a campaign: its term, and the attempt if it is a pre-vote.
type Campaign = (Term, Option<u64>);

/// Everything that a node's threads share behind the one lock.
pub struct NodeState {
    /// The state of the protocol.
    pub raft: Raft,
    /// The storage, unless a thread is writing. **The thread that takes it writes until it returns
    /// it**, so writes reach the disk in order. A change of term or vote is written by the thread
    /// that made it, so that no vote waits for another thread to wake. Entries are written by the
    /// disk thread, so that neither a proposing nor a receiving thread waits for the disk.
    storage: Option<Box<dyn Storage>>,
    /// Whether the storage is instant. Then the thread that has something to write writes it
    /// itself.
    instant_disk: bool,
    /// The replicated state, unless a thread is applying. The thread that takes it applies until it
    /// returns it.
    applier: Option<Applier>,
    /// Whether the thread that learns of a committed entry applies it. A running node does this
    /// only if its state machine has no code. Models do it with every instant state machine.
    instant_state: bool,
    /// Whether the thread that learns of a result runs the callback for it. In a running node the
    /// apply thread does it.
    instant_calls: bool,
    /// Whether the state machine keeps its state across a restart.
    state_on_disk: bool,
    /// The commit index at the end of the latest section that left term and vote durable.
    commit_in_durable_term: u64,
    /// Callers that wait for a change of the node.
    watches: Watches,
    /// What the node measures about itself.
    measures: Measures,
    apply_pause: ApplyPause,
    /// The snapshot that is being taken, if the storage keeps snapshots in files.
    taking: Taking,
    shortage: Shortage,
    pending: PendingRequests,
    /// Set once, when the node stops. From then on the node decides, writes and sends nothing.
    stopped: Option<Stopped>,
    reported: Reported,
    /// The events of the current section, if they are logged.
    events: EventLog,
    /// The ballot of an election that a receiving thread has started, until the election thread
    /// takes it, and the pre-vote that led to it.
    next_ballot: Option<(Ballot, Campaign)>,
    /// The question about the leader's process that is due.
    process_check: Option<ProcessCheck>,
    /// Why the node stops as soon as it has transferred its leadership.
    lost_data: Option<StorageError>,
    /// How often damaged data was found lately, and when last.
    replacements: (u32, Time),
    /// When this node last tried to transfer its leadership because a read hangs.
    hung_read_seen: Time,
    /// The time at which the current section took the lock.
    now: Time,
    random: fastrand::Rng,
}

opaque_debug!(NodeState);

/// When the apply thread pauses. By default it never does.
#[derive(Debug, Default)]
struct ApplyPause {
    length: Duration,
    /// The node is busy if a job ends before this time.
    busy_until: Time,
    /// The end of the current pause.
    end: Option<Time>,
}

/// How far this node is with a snapshot of its own.
#[derive(Default)]
enum Taking {
    /// It takes none.
    #[default]
    Nothing,
    /// The state is frozen, and the snapshot thread has not taken it yet.
    Frozen(Box<FrozenSnapshot>),
    /// The snapshot thread writes it.
    Writing,
}

/// What this node needs to continue after a snapshot that finds no room.
#[derive(Default)]
struct Shortage {
    /// How many snapshots in a row have found none.
    failures: u32,
    /// When the latest of them failed, and when the pause after it ends.
    pause: Option<(Time, Time)>,
    /// The end of this node's snapshot for the next write, and the covered entries that no write
    /// has had.
    covered: Option<(Position, Vec<Entry>)>,
    /// A copy of the write in progress, if it has the data of a snapshot. Also the entries that can
    /// take the place of that snapshot, unless it was received.
    attempt: Option<(Write, Option<Vec<Entry>>)>,
    /// The write that follows a refused one.
    repeated: Option<Write>,
}

/// What the log and the transport have received, so that they receive each change once.
#[derive(Default)]
struct Reported {
    leadership: Leadership,
    leadership_changes: u64,
    /// The entry with the members.
    members: Option<Position>,
    members_changes: u64,
    /// Whether this node was removed from its cluster.
    removed: bool,
    /// Whether the members have included this node since its start.
    was_member: bool,
    /// Whether failed elections have lengthened the timeouts.
    lengthened: bool,
    mismatches: BTreeSet<(NodeId, Mismatch)>,
}

impl NodeState {
    /// The state of a node that has loaded `raft` from `storage`.
    pub fn new(
        raft: Raft,
        storage: Box<dyn Storage>,
        machine: Box<dyn StateMachine>,
        seed: u64,
    ) -> NodeState {
        NodeState {
            instant_disk: storage.is_instant(),
            storage: Some(storage),
            instant_state: machine.is_instant(),
            instant_calls: machine.is_instant(),
            applier: Some(Applier::new(machine)),
            watches: Watches::default(),
            measures: Measures::new(&raft),
            state_on_disk: false,
            commit_in_durable_term: 0,
            apply_pause: ApplyPause::default(),
            taking: Taking::default(),
            shortage: Shortage::default(),
            pending: PendingRequests::default(),
            stopped: None,
            reported: Reported {
                leadership: Leadership::of(&raft),
                ..Reported::default()
            },
            events: EventLog::new(&raft),
            next_ballot: None,
            process_check: None,
            lost_data: None,
            replacements: (0, Time::ZERO),
            hung_read_seen: Time::ZERO,
            now: Time::ZERO,
            random: fastrand::Rng::with_seed(seed),
            raft,
        }
    }

    /// The input of every decision: the time, and a new random number.
    fn at(&mut self, now: Time) -> StepContext {
        self.now = now;
        let random = self.random.u64(..);
        StepContext { now, random }
    }

    /// The reason why the node stopped, if it has.
    pub fn stopped(&self) -> Option<&Stopped> {
        self.stopped.as_ref()
    }

    pub(super) fn check_running(&self) -> Result<(), Stopped> {
        self.stopped.clone().map_or(Ok(()), Err)
    }

    /// Stops the node, and ends the wait of all callers. The first reason counts.
    pub fn stop(&mut self, why: Stopped) {
        let why = self.stopped.get_or_insert(why).clone();
        self.pending.stop(&why);
        for caller in self.watches.take_all() {
            let stopped = Err(why.clone());
            self.pending.add_result(Completion::Seen(caller, stopped));
        }
    }

    /// The current term and its leader. A stopped node knows no leader.
    pub fn leadership(&self) -> Leadership {
        let mut leadership = Leadership::of(&self.raft);
        leadership.leader.take_if(|_| self.stopped.is_some());
        leadership
    }
}
