//! Simulates the node threads that write and transfer snapshot files, and read log entries from
//! disk. The real threads are in `core/src/node/threads/`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use biglock::node::{
    Applier, ApplyResult, Chunks, FrozenSnapshot, Job, OpenSnapshots, stored_length,
    try_read_entries,
};
use biglock::raft::{
    EntriesToRead, IncomingChunk, OutgoingChunk, PartialSnapshot, Raft, StepContext,
};
use biglock::{NodeId, Position, SnapshotStore, StorageError, Stored, Time};
use biglock_spec::invariants::enforce;

use super::features::MAX_UNWRITTEN;
use super::goals::Reached;
use super::machine::{Machine, Thread};
use super::{Context, Event, NodeEvent, between};

/// How often the transfer thread checks that the storage's files still exist, as in a real node.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The work in progress on the snapshot and transfer threads.
#[derive(Default)]
pub(super) struct FileWork {
    /// The frozen state that the snapshot thread writes.
    saving: Option<Box<FrozenSnapshot>>,
    /// The transfer thread's queue of operations. The one at the front is in progress.
    transfers: VecDeque<Transfer>,
    /// The snapshot files that the transfer thread has open. They stay readable even if deleted.
    open: BTreeMap<Position, OpenSnapshots>,
    /// When the transfer thread last started its periodic check that the files still exist.
    checked: Time,
    /// The index that was last passed to `discard_partial`.
    covered: Option<u64>,
}

impl FileWork {
    pub(super) fn is_busy(&self) -> bool {
        self.saving.is_some() || !self.transfers.is_empty()
    }

    /// Whether the transfer thread is reading a snapshot or the log, or checking the files.
    pub(super) fn is_reading(&self) -> bool {
        !self.transfers.is_empty() && self.storing().is_none()
    }

    /// The received chunk that the transfer thread is writing.
    pub(super) fn storing(&self) -> Option<&IncomingChunk> {
        match self.transfers.front()? {
            Transfer::Store(chunk) => Some(chunk),
            _ => None,
        }
    }

    /// Performs the writes that are in progress, without telling the node.
    pub(super) fn write_unreported(&mut self, store: &dyn SnapshotStore) {
        if let Some(chunk) = self.storing() {
            let _ = receive(store, chunk);
        }
        if let Some(frozen) = &mut self.saving {
            let _ = save(store, frozen);
        }
    }

    /// Checks that the node never saves and receives a snapshot of the same position concurrently.
    /// A [`SnapshotStore`] may rely on this guarantee.
    fn check_no_overlap(&self, id: NodeId) {
        let saved = self.saving.as_ref().map(|frozen| frozen.head.last);
        let overlaps = |next: &Transfer| match next {
            Transfer::Store(chunk) => Some(chunk.so_far.head.last) == saved,
            _ => false,
        };
        assert!(
            !self.transfers.iter().any(overlaps),
            "{id} saves and receives a snapshot of one position at the same time"
        );
    }
}

enum Transfer {
    Send(OutgoingChunk),
    Read(EntriesToRead),
    Store(IncomingChunk),
    /// The periodic check that the files still exist. Holds the index of the node's durable
    /// snapshot; a partly received snapshot that ends at or before this index is discarded first.
    Check(Option<u64>),
}

impl Machine {
    /// Creates the node's `Raft` state from the `stored` data, with this machine's features
    /// enabled.
    pub(super) fn load(
        &self,
        at: StepContext,
        mut stored: Stored,
        partial: Option<PartialSnapshot>,
    ) -> Raft {
        let settings = self.settings.clone();
        let length = stored.snapshot_length.unwrap_or_default();
        // The marks assume that node IDs are not reused, as the rules for empty storages ensure.
        if !self.features.guards_empty_storage {
            stored.set_marks(None);
        }
        let mut raft = Raft::new(at, settings, stored);
        if let Some(limits) = self.features.long_messages {
            raft.allow_long_messages(limits);
        }
        if self.features.guards_empty_storage {
            raft.guard_empty_storage();
        }
        if self.features.ordered_succession {
            raft.order_succession();
        }
        if self.features.process_checks {
            raft.allow_process_checks();
        }
        if self.disk.has_store() {
            raft.store_snapshots(length, partial);
            if let Some(bytes) = self.features.log_memory {
                raft.read_log_from_disk();
                raft.limit_log_memory_to(bytes);
            }
            if let Some(bytes) = self.features.max_unwritten {
                raft.limit_unwritten_commits_to(bytes);
            }
        }
        raft
    }

    /// How many bytes this node may commit ahead of its own disk while it leads.
    pub(super) fn max_unwritten(&self) -> usize {
        if self.disk.has_store() && self.features.log_memory.is_some() {
            self.features.max_unwritten.unwrap_or(MAX_UNWRITTEN)
        } else {
            usize::MAX
        }
    }

    /// Runs a state machine job. For `Job::RestoreStored`, reads the snapshot from its file.
    pub(super) fn run_job(
        &self,
        context: &Context,
        applier: &mut Applier,
        job: Job,
    ) -> ApplyResult {
        if let Job::RestoreStored(last) = job
            && let Some(store) = self.disk.store()
        {
            return applier.restore_from_store(&*store, last);
        }
        applier.run(&context.outside, job)
    }

    /// An iteration of the snapshot thread: see `NodeThreads::snapshot_iteration`.
    pub(super) fn snapshot_iteration(&mut self, context: &mut Context) -> bool {
        let busy = self.is_blocked(Thread::Snapshot);
        let node = self.node.as_mut().expect("a node that runs");
        if busy || node.files.saving.is_some() {
            return false;
        }
        node.woken.snapshot = false;
        if !node.shared.has_frozen() {
            return false;
        }
        let frozen = self.section(context, |shared, _| shared.take_frozen());
        let node = self.node.as_mut().expect("a node that runs");
        node.files.saving = frozen;
        node.files.check_no_overlap(self.id);
        self.later(context, NodeEvent::Saved);
        true
    }

    /// Completes the snapshot thread's work: writes the frozen state, and reports the result to the
    /// node.
    pub(super) fn saved(&mut self, context: &mut Context) {
        if self.disk.files_hang() {
            return self.hang(context, NodeEvent::Saved);
        }
        let Some(node) = &mut self.node else {
            return;
        };
        let (Some(mut frozen), Some(store)) = (node.files.saving.take(), self.disk.store()) else {
            return;
        };
        let head = frozen.head.clone();
        let written = self.disk.works().and_then(|()| save(&*store, &mut frozen));
        self.check_snapshot_length(head.last);
        context.reaches(
            Reached::NoSpaceToSave,
            written.is_err() && !self.disk.has_failed(),
        );
        let (written, failure) = (written.map_err(|why| frozen.explain(why)), frozen.failure());
        self.report(context, Thread::Snapshot, move |shared, now| {
            if let Some(failure) = failure {
                shared.fail_snapshot(now, failure);
                return shared.take_work();
            }
            let written = written
                .map(|(length, stored)| shared.choose_snapshot_length(head.last, length, stored));
            shared.finish_snapshot(now, head, written);
            shared.take_work()
        });
        self.continues(context, Thread::Snapshot);
    }

    /// When the transfer thread's next periodic file check is due. Returns `None` if these checks
    /// are disabled, the thread is busy, or the node has stopped.
    pub(super) fn file_check_due(&self) -> Option<Time> {
        let node = self.node.as_ref()?;
        let checks = self.features.checks_files && self.disk.has_store();
        let waits = node.files.transfers.is_empty() && !self.is_blocked(Thread::Transfer);
        (checks && waits && node.shared.stopped().is_none())
            .then(|| node.files.checked + CHECK_INTERVAL)
    }

    /// An iteration of the transfer thread: see `NodeThreads::transfer_iteration`.
    pub(super) fn transfer_iteration(&mut self, context: &mut Context) -> bool {
        let now = self.clock(context.now);
        let checks = self.file_check_due().is_some_and(|due| due <= now);
        let busy = self.is_blocked(Thread::Transfer);
        let node = self.node.as_mut().expect("a node that runs");
        if busy || !node.files.transfers.is_empty() {
            return false;
        }
        node.woken.transfer = false;
        if checks {
            node.files.checked = now;
        } else if !node.shared.has_chunks() {
            return false;
        }
        let covered = node.shared.durable_snapshot();
        let chunks = self.section(context, |shared, now| shared.take_accesses(now, checks));
        let Chunks {
            to_send,
            to_store,
            to_read,
            sending,
        } = chunks;
        let all = to_send.into_iter().map(Transfer::Send);
        let all = all.chain(to_read.into_iter().map(Transfer::Read));
        let all = all.chain(to_store.into_iter().map(Transfer::Store));
        let all = all.chain(checks.then_some(Transfer::Check(covered)));
        let node = self.node.as_mut().expect("a node that runs");
        node.files.open.retain(|last, _| sending.contains(last));
        node.files.transfers = all.collect();
        node.files.check_no_overlap(self.id);
        self.go_on_with_files(context);
        true
    }

    /// Completes the operation at the front of the transfer thread's queue.
    pub(super) fn transferred(&mut self, context: &mut Context) {
        if self.disk.files_hang() {
            return self.hang(context, NodeEvent::Transferred);
        }
        let now = self.clock(context.now);
        let Some(node) = &mut self.node else {
            return;
        };
        let (Some(next), Some(store)) = (node.files.transfers.pop_front(), self.disk.store())
        else {
            return;
        };
        match next {
            Transfer::Send(chunk) => {
                let last = chunk.last;
                node.shared.finish_chunks(now, 1);
                let is_damaged = self
                    .disk
                    .files()
                    .is_some_and(|files| files.is_damaged(last));
                if is_damaged {
                    // Corruption must also affect a file that is already open, so force a reopen.
                    node.files.open.remove(&last);
                }
                let open = node.files.open.entry(last).or_default();
                match open.fill_message(&*store, chunk) {
                    Ok(message) => self.send(context, message),
                    Err(error) => self.report(context, Thread::Transfer, move |shared, now| {
                        shared.chunk_unreadable(now, last, error);
                        shared.take_work()
                    }),
                }
            }
            Transfer::Read(wanted) => {
                let found = try_read_entries(&self.disk, &wanted, wanted.max_payload);
                context.reaches(Reached::EntriesFromDisk, found.is_ok());
                self.report(context, Thread::Transfer, move |shared, now| {
                    shared.finish_read(now, &wanted, found);
                    shared.take_work()
                });
            }
            Transfer::Store(chunk) => {
                let written = self.disk.works().and_then(|()| receive(&*store, &chunk));
                let IncomingChunk { so_far, bytes } = chunk;
                let length = written.as_ref().ok().copied().flatten();
                self.check_snapshot_length(so_far.head.last);
                context.reaches(Reached::SnapshotInChunks, so_far.received > 0);
                if written.is_err() {
                    context.reaches(Reached::NoSpaceToReceive, !self.disk.has_failed());
                    // Drop the queued chunks, because writing them would leave a gap in the file.
                    let node = self.node.as_mut().expect("a node that runs");
                    node.files
                        .transfers
                        .retain(|next| matches!(next, Transfer::Check(_)));
                }
                self.report(context, Thread::Transfer, move |shared, now| {
                    shared.chunk_written(now, &so_far, bytes.len(), written.map(drop));
                    if let Some(stored) = length {
                        let (last, written) = (so_far.head.last, so_far.head.length);
                        let length = shared.choose_snapshot_length(last, written, stored);
                        shared.raft.correct_snapshot_length(last, length);
                    }
                    shared.take_work()
                });
            }
            Transfer::Check(covered) => {
                if let Some(index) = covered.filter(|_| covered > node.files.covered) {
                    node.files.covered = covered;
                    store.discard_partial(index);
                }
                // Only the real storage needs this check. To simulate lost files on other disks, a
                // test notifies the node directly.
                if self.disk.is_real() {
                    enforce(store.check_files());
                }
                self.report(context, Thread::Transfer, |shared, now| {
                    shared.finish_chunks(now, 1);
                    shared.take_work()
                });
            }
        }
        self.continues(context, Thread::Transfer);
    }

    /// Starts the transfer thread's next queued operation, or lets the thread look for new work if
    /// its queue is empty. Does nothing while the thread is blocked.
    pub(super) fn go_on_with_files(&mut self, context: &mut Context) {
        if self.is_blocked(Thread::Transfer) {
            return;
        }
        let Some(node) = &mut self.node else {
            return;
        };
        if node.files.transfers.is_empty() {
            node.woken.transfer = true
        } else {
            self.later(context, NodeEvent::Transferred)
        }
    }

    /// Detects a lost wake-up: returns the name of the snapshot or transfer thread if that thread
    /// is asleep although it has work to do.
    pub(super) fn sleeping_file_thread(&self) -> Option<&'static str> {
        let node = self.node.as_ref()?;
        let idle = |thread| !self.is_blocked(thread);
        if idle(Thread::Snapshot) && node.files.saving.is_none() && node.shared.has_frozen() {
            return Some("snapshot");
        }
        let done = node.files.transfers.is_empty();
        (idle(Thread::Transfer) && done && node.shared.has_chunks()).then_some("transfer")
    }

    fn later(&self, context: &mut Context, event: NodeEvent) {
        let time = self
            .features
            .file_time
            .clone()
            .unwrap_or_else(|| self.apply_time());
        let begins = context.now.max(self.disk.faults().stalled_until);
        let ends = begins + between(&mut context.random, &time);
        context.at(ends, Event::Node(self.id, self.boot, event));
    }

    /// Makes a file operation hang by scheduling its completion `event` at `Time::NEVER`. A test
    /// can end the hang with `Sim::hasten`.
    fn hang(&self, context: &mut Context, event: NodeEvent) {
        context.reaches(Reached::HungFiles, true);
        context.at(Time::NEVER, Event::Node(self.id, self.boot, event));
    }

    /// Call this after writing to the snapshot file at `last`. If that is the node's current
    /// snapshot, checks that the file still has the length that the node has on record.
    fn check_snapshot_length(&self, last: Position) {
        if let Some(raft) = self.node.as_ref().map(|node| &node.shared.raft)
            && raft.snapshot().is_some_and(|current| current.last == last)
            && let Some(Ok(data)) = self.disk.snapshot_data(last)
        {
            assert!(
                raft.snapshot_bytes() == data.len() as u64,
                "{} has a wrong length for its snapshot, whose file was replaced",
                self.id
            );
        }
    }
}

/// Writes the node's own snapshot. Returns the written length, and the length in the store.
fn save(
    store: &dyn SnapshotStore,
    frozen: &mut FrozenSnapshot,
) -> Result<(u64, u64), StorageError> {
    let head = frozen.head.clone();
    let written = store.save(&head, &mut |to| frozen.write_to(to))?;
    Ok((written, stored_length(store, head.last, written)))
}

/// Writes a received chunk. After the last one, returns the snapshot's length in the store.
fn receive(store: &dyn SnapshotStore, chunk: &IncomingChunk) -> Result<Option<u64>, StorageError> {
    let head = &chunk.so_far.head;
    store.receive(&chunk.so_far, &chunk.bytes)?;
    if chunk.so_far.received + (chunk.bytes.len() as u64) < head.length {
        return Ok(None);
    }
    store.complete(head)?;
    Ok(Some(stored_length(store, head.last, head.length)))
}
