//! The state behind the big lock, and the bodies of the critical sections.
//!
//! Each method takes the time and an input, passes them to [`Raft`], and leaves the resulting work
//! for the thread to do without the lock. [`NodeThreads`](super::NodeThreads) calls the methods
//! with the lock held. A simulator calls them one after the other.

mod wake_ups;
mod work;

use std::collections::BTreeSet;

pub use wake_ups::{Digest, WaiterKind};
pub use work::Work;

use super::applier::Applier;
use super::apply_pause::ApplyPause;
use super::events::EventLog;
use super::measures::Measures;
use super::pending::{Decided, PendingRequests, Responder, Served, SnapshotTaken};
use super::snapshots::Taking;
use super::watches::Watches;
use super::{Leadership, ProposeError, ReadError, StateMachine, Stopped, Storage, StorageError};
use crate::raft::{
    Ballot, Change, ChangeRefused, Mismatch, NodeId, Payload, Position, ProcessCheck, Raft, ReadId,
    StepContext, TransferRefused, Write, WriteId,
};
use crate::{Message, Time};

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
    pub(super) applier: Option<Applier>,
    /// Whether the thread that learns of a committed entry applies it. A running node does this
    /// only if its state machine has no code. Models do it with every instant state machine.
    pub(super) instant_state: bool,
    /// Whether the thread that learns of a result runs the callback for it. In a running node the
    /// apply thread does it.
    pub(super) instant_calls: bool,
    /// Futures that wait for a change of the node.
    pub(super) watches: Watches,
    /// What the node measures about itself.
    pub(super) measures: Measures,
    pub(super) apply_pause: ApplyPause,
    /// The snapshot that is being taken, if the storage keeps snapshots in files.
    pub(super) taking: Taking,
    pub(super) pending: PendingRequests,
    /// Set once, when the node stops. From then on the node decides, writes and sends nothing.
    pub(super) stopped: Option<Stopped>,
    /// The leadership that was logged last.
    logged: Leadership,
    /// The number of logged changes of the leadership.
    changes: u64,
    /// The entry with the members that the transport received last.
    members_reported: Option<Position>,
    members_changes: u64,
    /// Whether the log knows that this node was removed from its cluster.
    removal_logged: bool,
    /// The number of callers that wait until a change of the members may begin.
    pub(super) awaited_changes: u32,
    /// The events of the current section, if they are logged.
    events: EventLog,
    /// The mismatches that were logged.
    mismatches: BTreeSet<(NodeId, Mismatch)>,
    /// The question about the leader's process that is due.
    process_check: Option<ProcessCheck>,
    /// The time at which the current section took the lock.
    pub(super) now: Time,
    random: fastrand::Rng,
}

impl NodeState {
    /// The state of a node that has loaded `raft` from `storage`.
    pub fn new(
        raft: Raft,
        storage: Box<dyn Storage>,
        machine: Box<dyn StateMachine>,
        seed: u64,
    ) -> NodeState {
        let (logged, events) = (leadership(&raft), EventLog::new(&raft));
        let measures = Measures::new(&raft, logged);
        NodeState {
            raft,
            instant_disk: storage.is_instant(),
            storage: Some(storage),
            instant_state: machine.is_instant(),
            instant_calls: machine.is_instant(),
            applier: Some(Applier::new(machine)),
            taking: Taking::default(),
            pending: PendingRequests::default(),
            stopped: None,
            logged,
            changes: 0,
            members_reported: None,
            members_changes: 0,
            removal_logged: false,
            awaited_changes: 0,
            events,
            watches: Watches::default(),
            measures,
            apply_pause: ApplyPause::default(),
            mismatches: BTreeSet::new(),
            process_check: None,
            now: Time::ZERO,
            random: fastrand::Rng::with_seed(seed),
        }
    }

    /// The input of every decision: the time, and a new random number.
    pub(super) fn at(&mut self, now: Time) -> StepContext {
        self.now = now;
        StepContext {
            now,
            random: self.random.u64(..),
        }
    }

    /// Notes the time of the current section.
    pub(super) fn set_now(&mut self, now: Time) {
        self.now = now;
    }

    /// The reason why the node stopped, if it has.
    pub fn stopped(&self) -> Option<&Stopped> {
        self.stopped.as_ref()
    }

    /// Stops the node, and ends the wait of all callers. The first reason counts.
    pub fn stop(&mut self, why: Stopped) {
        let why = self.stopped.get_or_insert(why).clone();
        self.pending.stop(&why);
        self.stop_watches(&why);
    }

    /// The current term and its leader. A stopped node knows no leader.
    pub fn leadership(&self) -> Leadership {
        let mut leadership = leadership(&self.raft);
        leadership.leader.take_if(|_| self.stopped.is_some());
        leadership
    }

    /// Handles a message.
    pub fn receive(&mut self, now: Time, message: Message) {
        if self.stopped.is_none() {
            let at = self.at(now);
            self.measures.receives(&self.raft, &message);
            self.raft.receive(at, message);
        }
    }

    /// Starts an election, because the election deadline has passed.
    pub fn campaign(&mut self, now: Time) -> Ballot {
        let at = self.at(now);
        self.raft.campaign(at)
    }

    /// Continues an election. Rule 5: the lock was free since the last section, so nothing is
    /// assumed. Spending the ballot checks everything again.
    pub fn count_votes(&mut self, now: Time, ballot: Ballot) -> Option<Ballot> {
        let at = self.at(now);
        self.raft.count_votes(at, ballot)
    }

    /// When the leader thread has work next: heartbeats to send, reads to repeat, requests to give
    /// up.
    pub fn upkeep_due(&self) -> Option<Time> {
        let raft = &self.raft;
        let all = [
            raft.process_check_due(),
            self.watches.due(),
            raft.heartbeat_due(),
            raft.retry_due(),
            self.pending.abandon_at(),
            self.pending.uncommitted_reads_end(raft.commit()),
        ];
        all.into_iter().flatten().min()
    }

    /// When the first heartbeats would be due if this node won its next election at once. An idle
    /// leader thread sleeps until then, so the winner need not wake it before it announces itself.
    pub(super) fn earliest_heartbeat(&self, now: Time) -> Option<Time> {
        let heartbeat = self.raft.election_deadline()? + self.raft.settings().heartbeat;
        (now < heartbeat).then_some(heartbeat)
    }

    /// Does the upkeep that is due.
    pub fn upkeep(&mut self, now: Time) {
        let at = self.at(now);
        self.process_check = self.raft.check_process(at);
        if self.raft.heartbeat_due().is_some_and(|due| due <= now) {
            self.raft.heartbeat(at);
        }
        if self.raft.retry_due().is_some_and(|due| due <= now) {
            self.raft.retry(at);
        }
        self.pending.abandon(self.raft.commit(), now);
        self.pending
            .give_up_uncommitted_reads(self.raft.commit(), now);
    }

    /// Proposes these payloads. Each one's `Responder` receives the outcome. Those after a refused one
    /// are not proposed. Returns how many were proposed, and the error of the refused one.
    pub fn propose(
        &mut self,
        now: Time,
        proposals: impl IntoIterator<Item = (Payload, Responder<Decided>)>,
    ) -> (usize, Result<(), ProposeError>) {
        let mut many = 0;
        if let Err(why) = self.check_running() {
            return (many, Err(why.into()));
        }
        let at = self.at(now);
        let mut result = Ok(());
        for (payload, caller) in proposals {
            match self.raft.push(at, payload) {
                Ok(position) => self.pending.add_proposal(position, caller),
                Err((why, payload)) => {
                    self.pending.drop_later((payload, caller));
                    result = Err(ProposeError::refused(why, self.raft.leader()));
                    break;
                }
            }
            many += 1;
        }
        self.measures.counts.proposals += many as u64;
        self.measures.counts.proposals_refused += u64::from(result.is_err());
        self.raft.send_entries();
        (many, result)
    }

    /// Begins a linearizable read.
    pub fn read(&mut self, now: Time, caller: Responder<Served>) -> Result<(), ReadError> {
        self.measures.counts.reads += 1;
        match self.check_removal().and_then(|()| self.begin_read(now)) {
            Ok(id) => self.pending.add_read(id, caller),
            Err(why) => {
                self.measures.counts.reads_refused += 1;
                self.pending.drop_later(caller);
                return Err(why);
            }
        }
        Ok(())
    }

    /// A removed node cannot read, because it never finds a leader.
    fn check_removal(&self) -> Result<(), ReadError> {
        let removed = self.stopped.is_none() && self.raft.leader().is_none();
        match removed && self.raft.is_removed() {
            true => Err(ReadError::Removed),
            false => Ok(()),
        }
    }

    fn begin_read(&mut self, now: Time) -> Result<ReadId, ReadError> {
        self.check_running()?;
        // Includes reads that wait only for a slow state machine.
        if self.pending.reads_waiting() >= self.raft.settings().max_reads {
            return Err(ReadError::Busy);
        }
        let at = self.at(now);
        Ok(self.raft.read(at)?)
    }

    /// Begins a change of the members.
    pub fn change_members(
        &mut self,
        now: Time,
        change: &Change,
        caller: Responder<Decided>,
    ) -> Result<(), ChangeRefused> {
        self.begin_change(now, caller, |raft, at| raft.change_members(at, change))
    }

    /// Begins the change of the members that `append` appends to the log.
    pub(super) fn begin_change(
        &mut self,
        now: Time,
        caller: Responder<Decided>,
        append: impl FnOnce(&mut Raft, StepContext) -> Result<Position, ChangeRefused>,
    ) -> Result<(), ChangeRefused> {
        if let Some(why) = &self.stopped {
            self.pending.refuse_stopped(caller, why);
            return Ok(());
        }
        let at = self.at(now);
        match append(&mut self.raft, at) {
            Ok(position) => self.pending.add_proposal(position, caller),
            Err(why) => {
                self.pending.drop_later(caller);
                return Err(why);
            }
        }
        Ok(())
    }

    /// Begins a transfer of the leadership.
    pub fn transfer(&mut self, now: Time, to: NodeId) -> Result<(), TransferRefused> {
        self.begin_transfer(now, |raft, at| raft.transfer(at, to))
    }

    /// Begins a transfer of the leadership, even to a node that is silent or lacks many entries.
    pub fn force_transfer(&mut self, now: Time, to: NodeId) -> Result<(), TransferRefused> {
        self.begin_transfer(now, |raft, at| raft.force_transfer(at, to))
    }

    /// Begins the transfer of the leadership that `begin` describes.
    pub(super) fn begin_transfer(
        &mut self,
        now: Time,
        begin: impl FnOnce(&mut Raft, StepContext) -> Result<(), TransferRefused>,
    ) -> Result<(), TransferRefused> {
        let at = self.at(now);
        begin(&mut self.raft, at)
    }

    /// Requests a snapshot.
    pub fn want_snapshot(&mut self, caller: Responder<SnapshotTaken>) -> Result<(), Stopped> {
        if let Err(why) = self.check_running() {
            self.pending.drop_later(caller);
            return Err(why);
        }
        self.pending
            .add_snapshot_request(self.raft.applied(), caller);
        Ok(())
    }

    /// Answers requests for a snapshot if the latest snapshot contains what was applied when they
    /// were made, or if the node was not yet added to a cluster and cannot take one. The answer
    /// waits until that snapshot is durable.
    fn settle_snapshots(&mut self) {
        let taken = self.raft.snapshot().map_or(Position::default(), |s| s.last);
        // After a start, or when another node sent it, it must be restored first.
        if self.pending.has_snapshot_request() && taken.index <= self.raft.applied() {
            let covered = match self.raft.knows_members() {
                true => taken.index,
                false => u64::MAX,
            };
            self.pending
                .snapshot_taken(covered, taken, self.raft.snapshot_write());
        }
        self.pending.durable(self.raft.durable_write());
    }

    fn check_running(&self) -> Result<(), Stopped> {
        self.stopped.clone().map_or(Ok(()), Err)
    }

    /// Takes everything that is to be written, for the disk thread.
    pub fn take_write(&mut self) -> Option<(Box<dyn Storage>, Write)> {
        if self.stopped.is_some() || self.storage.is_none() {
            return None;
        }
        let write = self.raft.take_write()?;
        self.measures.write_begins(&self.raft, &write, self.now);
        self.storage.take().map(|storage| (storage, write))
    }

    /// Whether there is work for the disk thread.
    pub fn has_write(&self) -> bool {
        self.stopped.is_none() && self.storage.is_some() && !self.raft.is_durable()
    }

    /// Takes the storage from a stopped node. Returns nothing while a thread still writes.
    pub fn take_storage(&mut self) -> Option<Box<dyn Storage>> {
        match self.stopped {
            Some(_) => self.storage.take(),
            None => None,
        }
    }

    /// Returns the storage after a write, with the number of the write and its result. After an
    /// error the node stops and retries nothing.
    pub fn finish_write(
        &mut self,
        now: Time,
        storage: Box<dyn Storage>,
        id: WriteId,
        result: Result<(), StorageError>,
    ) {
        self.now = now;
        self.storage = Some(storage);
        match result {
            Ok(()) => self.raft.written(id),
            Err(error) => self.stop(Stopped::Storage(error)),
        }
        self.measures.write_ends(now);
    }

    /// How many callers wait for a reply, a read, a snapshot or, without a thread, for a change.
    pub fn waiting_callers(&self) -> usize {
        self.pending.len() + self.watches.len()
    }
}

pub(super) fn leadership(raft: &Raft) -> Leadership {
    Leadership {
        term: raft.term(),
        leader: raft.leader(),
    }
}

#[cfg(test)]
mod tests;
