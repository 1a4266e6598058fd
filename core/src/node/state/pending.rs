//! The callers that wait for a result, each with its own request.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use super::applier::Reply;
use super::watches::Seen;
use super::{ReadError, Stopped, Undecided};
use crate::lock::{OneshotReceiver, Promise, promise};
use crate::raft::{Position, ReadAnswer, ReadId, Term, WriteId};
use crate::{Outside, Time};

/// How a caller receives a result: through a cell in which it waits, or through a callback.
pub enum Responder<T> {
    /// The caller waits for this promise.
    Promise(Promise<T>),
    /// This function is called without the lock, by the thread that has the result. It must be
    /// short.
    Call(Then<T>),
}

/// A callback that receives the result.
type Then<T> = Box<dyn FnOnce(&Outside, T) + Send>;

impl<T> Responder<T> {
    /// A promise, and the half on which the caller waits.
    pub fn promise() -> (Responder<T>, OneshotReceiver<T>) {
        let (promise, awaited) = promise();
        (Responder::Promise(promise), awaited)
    }

    /// A callback.
    pub fn call(then: impl FnOnce(&Outside, T) + Send + 'static) -> Responder<T> {
        Responder::Call(Box::new(then))
    }

    fn tell(self, outside: &Outside, value: T) {
        match self {
            Responder::Promise(promise) => promise.fulfill(outside, value),
            Responder::Call(then) => then(outside, value),
        }
    }

    /// Whether the caller no longer waits.
    pub(super) fn is_abandoned(&self) -> bool {
        matches!(self, Responder::Promise(promise) if promise.is_abandoned())
    }
}

/// The outcome of a proposal.
pub type Decided = Result<Reply, Undecided>;
/// The outcome of a read.
pub type Served = Result<(), ReadError>;
/// The outcome of a request for a snapshot.
pub type SnapshotTaken = Result<Position, Stopped>;

/// A result and the caller that receives it, without the lock.
pub enum Completion {
    /// The outcome of a proposal.
    Proposal(Responder<Decided>, Decided),
    /// The outcome of a read.
    Read(Responder<Served>, Served),
    /// The outcome of a request for a snapshot.
    Snapshot(Responder<SnapshotTaken>, SnapshotTaken),
    /// The end of a wait for a change of the node.
    Seen(Responder<Seen>, Seen),
    /// A refused request, whose caller gets the error as a return value. The values are the user's,
    /// so they are not dropped with the lock held.
    Nothing(Box<dyn Send>),
}

impl Completion {
    /// Delivers all results. First the callbacks run, in order. Then the cells are filled from the
    /// last to the first: a caller with several proposals waits for the first of them, and finds
    /// the other replies when it wakes, so it wakes only once.
    pub fn tell_all(mut all: Vec<Completion>, outside: &Outside) {
        let calls = all.extract_if(.., |told| told.is_call());
        calls.for_each(|told| told.tell(outside));
        all.into_iter().rev().for_each(|told| told.tell(outside));
    }

    fn is_call(&self) -> bool {
        match self {
            Completion::Proposal(caller, _) => matches!(caller, Responder::Call(_)),
            Completion::Read(caller, _) => matches!(caller, Responder::Call(_)),
            Completion::Snapshot(caller, _) => matches!(caller, Responder::Call(_)),
            Completion::Seen(caller, _) => matches!(caller, Responder::Call(_)),
            Completion::Nothing(_) => false,
        }
    }

    /// Delivers the result.
    pub fn tell(self, outside: &Outside) {
        match self {
            Completion::Proposal(caller, what) => caller.tell(outside, what),
            Completion::Read(caller, what) => caller.tell(outside, what),
            Completion::Snapshot(caller, what) => caller.tell(outside, what),
            Completion::Seen(caller, what) => caller.tell(outside, what),
            Completion::Nothing(caller) => drop(caller),
        }
    }
}

/// A caller that proposed the entry with this index and term.
struct Proposed {
    index: u64,
    term: Term,
    caller: Responder<Decided>,
}

/// All callers that wait.
#[derive(Default)]
pub(super) struct PendingRequests {
    /// The callers that wait for a proposal, in the order of the log. Identified by index **and
    /// term**, because another entry may be committed at the index.
    proposals: VecDeque<Proposed>,
    /// The term of the last applied entry.
    applied_term: Term,
    /// When undecided proposals are given up: some time after this node stopped being the leader,
    /// or after its commit index advanced for the last time.
    abandon_at: Option<Time>,
    /// The commit index at the last call of `look_after`.
    committed: u64,
    /// Reads that have no index yet.
    reads: BTreeMap<ReadId, Responder<Served>>,
    /// Reads that have an index and wait until it is applied. Each has the time at which it is
    /// given up if its index is not committed on this node by then.
    ready: BTreeMap<u64, Vec<(Time, Responder<Served>)>>,
    /// Callers that wait for a snapshot, with the entry that it must contain.
    snapshots: Vec<(u64, Responder<SnapshotTaken>)>,
    /// Callers whose snapshot was taken, and is not durable yet.
    taken: Vec<(WriteId, Position, Responder<SnapshotTaken>)>,
    /// Results that are delivered when the lock is released.
    results: Vec<Completion>,
    /// Results for callbacks that are left for the apply thread.
    calls: Vec<Completion>,
}

impl PendingRequests {
    pub(super) fn add_proposal(&mut self, at: Position, caller: Responder<Decided>) {
        let Position { index, term } = at;
        let before = |other: &Proposed| (other.index, other.term) < (index, term);
        // At the end, unless an earlier leader's proposal, or a later one's, for the same index is
        // already there.
        let place = self.proposals.partition_point(before);
        self.proposals.insert(
            place,
            Proposed {
                index,
                term,
                caller,
            },
        );
    }

    /// The number of proposals for entries up to this index. They are at the front.
    fn proposed_up_to(&self, index: u64) -> usize {
        self.proposals
            .partition_point(|proposed| proposed.index <= index)
    }

    pub(super) fn add_read(&mut self, id: ReadId, caller: Responder<Served>) {
        self.reads.insert(id, caller);
    }

    pub(super) fn add_snapshot_request(&mut self, applied: u64, caller: Responder<SnapshotTaken>) {
        self.snapshots.push((applied, caller));
    }

    /// Keeps the values of a refused request until the lock is released.
    pub(super) fn drop_later(&mut self, caller: impl Send + 'static) {
        self.results.push(Completion::Nothing(Box::new(caller)));
    }

    pub(super) fn has_snapshot_request(&self) -> bool {
        !self.snapshots.is_empty()
    }

    /// Whether a caller waits until a snapshot is taken or durable.
    pub(super) fn awaits_snapshots(&self) -> bool {
        self.has_snapshot_request() || !self.taken.is_empty()
    }

    pub(super) fn has_results(&self) -> bool {
        !self.results.is_empty()
    }

    pub(super) fn take_results(&mut self) -> Vec<Completion> {
        std::mem::take(&mut self.results)
    }

    /// Delivers this result when the lock is released.
    pub(super) fn add_result(&mut self, told: Completion) {
        self.results.push(told);
    }

    /// Leaves the callbacks among the results for the apply thread.
    pub(super) fn leave_calls(&mut self) {
        let calls = self.results.extract_if(.., |told| told.is_call());
        self.calls.extend(calls);
    }

    /// Takes the callbacks that were left.
    pub(super) fn take_calls(&mut self) -> Vec<Completion> {
        std::mem::take(&mut self.calls)
    }

    /// Whether callbacks wait for the apply thread.
    pub(super) fn has_calls(&self) -> bool {
        !self.calls.is_empty()
    }

    /// Decides the proposals for these applied entries. A caller whose entry was applied gets the
    /// reply. A caller that proposed another entry for the same index has lost. So has a caller
    /// that proposed an entry of an earlier term for a later index: terms never decrease along a
    /// log, so no such entry can follow (5.3).
    pub(super) fn applied(&mut self, first: u64, replies: Vec<(Term, Reply)>) {
        let last = first + replies.len() as u64 - 1;
        let decided = self.proposed_up_to(last);
        let newest = replies.last().map_or(self.applied_term, |(term, _)| *term);
        self.results.reserve(decided);
        // Both are in the order of the log.
        let mut replies = (first..).zip(replies).peekable();
        for Proposed {
            index,
            term,
            caller,
        } in self.proposals.drain(..decided)
        {
            while replies.next_if(|(at, _)| *at < index).is_some() {}
            // Take the reply only if index and term match. Otherwise the proposal that it belongs
            // to may follow.
            let what = match replies.next_if(|(at, (of, _))| (*at, *of) == (index, term)) {
                Some((_, (_, reply))) => Ok(reply),
                None if index < first => Err(Undecided::Unknown),
                None => Err(Undecided::Lost),
            };
            self.results.push(Completion::Proposal(caller, what));
        }
        if newest > self.applied_term {
            self.applied_term = newest;
            // All remaining proposals have a higher index than the applied entries.
            for later in std::mem::take(&mut self.proposals) {
                match later.term < newest {
                    true => {
                        let lost = Err(Undecided::Lost);
                        self.results.push(Completion::Proposal(later.caller, lost));
                    }
                    false => self.proposals.push_back(later),
                }
            }
        }
        self.serve_reads(last);
    }

    /// Gives up the proposals up to `index`, because a snapshot replaced their entries. Whether
    /// they were committed is unknown on this node.
    pub(super) fn skipped(&mut self, index: u64) {
        let skipped = self.proposed_up_to(index);
        let skipped = self.proposals.drain(..skipped);
        let unknown =
            |skipped: Proposed| Completion::Proposal(skipped.caller, Err(Undecided::Unknown));
        self.results.extend(skipped.map(unknown));
        self.serve_reads(index);
    }

    /// Handles the protocol's answer to a read. `applied` is the index up to which the state
    /// machine has applied. If the read's index is not committed on this node at `give_up`, the
    /// read fails.
    pub(super) fn read_answered(&mut self, answer: ReadAnswer, applied: u64, give_up: Time) {
        let Some(caller) = self.reads.remove(&answer.id) else {
            return;
        };
        match answer.index {
            None => self
                .results
                .push(Completion::Read(caller, Err(ReadError::NoLeader))),
            Some(index) if index <= applied => self.results.push(Completion::Read(caller, Ok(()))),
            Some(index) => {
                let ready = self.ready.entry(index).or_default();
                ready.push((give_up, caller));
            }
        }
    }

    /// When the next read fails whose index is not known to be committed here: the leader is
    /// unreachable then. Other reads wait only for this node's state machine.
    pub(super) fn uncommitted_reads_end(&self, commit: u64) -> Option<Time> {
        let uncommitted = self.ready.range(commit + 1..);
        // All wait equally long, so the first one is given up first.
        let first = uncommitted.filter_map(|(_, caller)| caller.first());
        first.map(|(until, _)| *until).min()
    }

    pub(super) fn give_up_uncommitted_reads(&mut self, commit: u64, now: Time) {
        for (_, waiting) in self.ready.range_mut(commit + 1..) {
            let late = waiting.partition_point(|(until, _)| *until <= now);
            let late = waiting.drain(..late);
            let late = late.map(|(_, caller)| Completion::Read(caller, Err(ReadError::NoLeader)));
            self.results.extend(late);
        }
        self.ready.retain(|_, waiting| !waiting.is_empty());
    }

    fn serve_reads(&mut self, applied: u64) {
        while let Some(first) = self.ready.first_entry()
            && *first.key() <= applied
        {
            let served = first.remove().into_iter();
            self.results
                .extend(served.map(|(_, caller)| Completion::Read(caller, Ok(()))));
        }
    }

    /// Records the latest snapshot and the write that makes it durable, for the callers whose
    /// request it covers.
    pub(super) fn snapshot_taken(&mut self, covered: u64, last: Position, write: WriteId) {
        let done = self
            .snapshots
            .extract_if(.., |(asked, _)| *asked <= covered);
        self.taken
            .extend(done.map(|(_, caller)| (write, last, caller)));
    }

    /// Answers the callers whose snapshot is durable: the storage contains everything up to this
    /// write.
    pub(super) fn durable(&mut self, write: WriteId) {
        let durable = self.taken.extract_if(.., |(taken, ..)| *taken <= write);
        let durable = durable.map(|(_, last, caller)| Completion::Snapshot(caller, Ok(last)));
        self.results.extend(durable);
    }

    /// Sets the time at which uncommitted proposals are given up. Without it a caller could wait
    /// for ever: the next leader may be unreachable, or the followers of this leader may be stuck.
    pub(super) fn update_timeout(&mut self, leads: bool, commit: u64, give_up: Time) {
        // Committed proposals wait only for this node's state machine.
        let waits = self
            .proposals
            .back()
            .is_some_and(|last| last.index > commit);
        let advances = leads && commit > self.committed;
        self.committed = commit;
        self.abandon_at = match self.abandon_at {
            _ if !waits => None,
            Some(at) if !advances => Some(at),
            _ => Some(give_up),
        };
    }

    pub(super) fn abandon_at(&self) -> Option<Time> {
        self.abandon_at
    }

    pub(super) fn abandon(&mut self, commit: u64, now: Time) {
        if self.abandon_at.is_some_and(|at| at <= now) {
            self.abandon_at = None;
            let undecided = self.proposals.split_off(self.proposed_up_to(commit));
            let unknown = |one: Proposed| Completion::Proposal(one.caller, Err(Undecided::Unknown));
            self.results.extend(undecided.into_iter().map(unknown));
        }
    }

    /// Ends the wait of all callers, because the node has stopped.
    pub(super) fn stop(&mut self, why: &Stopped) {
        self.results.splice(..0, self.calls.drain(..));
        let proposals = std::mem::take(&mut self.proposals).into_iter();
        let stopped =
            |one: Proposed| Completion::Proposal(one.caller, Err(Undecided::Stopped(why.clone())));
        self.results.extend(proposals.map(stopped));
        let reads = std::mem::take(&mut self.reads).into_values();
        let reads = reads.chain(
            std::mem::take(&mut self.ready)
                .into_values()
                .flatten()
                .map(|(_, caller)| caller),
        );
        let stopped = |caller| Completion::Read(caller, Err(ReadError::Stopped(why.clone())));
        self.results.extend(reads.map(stopped));
        let taken = std::mem::take(&mut self.taken).into_iter();
        let snapshots = taken.map(|(_, _, caller)| caller);
        let asked = std::mem::take(&mut self.snapshots).into_iter();
        let snapshots = snapshots.chain(asked.map(|(_, caller)| caller));
        let stopped = |caller| Completion::Snapshot(caller, Err(why.clone()));
        self.results.extend(snapshots.map(stopped));
    }

    /// Answers a caller that arrived after the node had stopped.
    pub(super) fn refuse_stopped(&mut self, caller: Responder<Decided>, why: &Stopped) {
        let stopped = Err(Undecided::Stopped(why.clone()));
        self.results.push(Completion::Proposal(caller, stopped));
    }

    /// Checks that no caller waits for an entry that is applied, or on a stopped node.
    pub(super) fn check(&self, applied: u64, stopped: bool) -> Result<(), String> {
        let proposal = self.proposals.front().map(|first| first.index);
        let mut awaited = proposal.iter().chain(self.ready.keys().next());
        if let Some(index) = awaited.find(|index| **index <= applied) {
            return Err(format!(
                "lost wake-up: a caller still waits for entry {index}, which is applied"
            ));
        }
        if stopped && (self.len() > 0 || self.has_calls()) {
            return Err("lost wake-up: a caller still waits on a stopped node".into());
        }
        Ok(())
    }

    /// Whether a proposal or a read waits until entries are applied.
    pub(super) fn awaits_entries(&self) -> bool {
        !self.proposals.is_empty() || !self.ready.is_empty()
    }

    /// The number of waiting reads.
    pub(super) fn reads_waiting(&self) -> usize {
        let ready: usize = self.ready.values().map(Vec::len).sum();
        self.reads.len() + ready
    }

    /// The number of waiting callers.
    pub(super) fn len(&self) -> usize {
        self.proposals.len() + self.reads_waiting() + self.snapshots.len() + self.taken.len()
    }
}
