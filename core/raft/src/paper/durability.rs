//! Tracks which state is durable, and holds back messages until the state they rely on is on disk.
//!
//! A change is visible in memory before it is durable. Each message therefore records the write
//! that it relies on, and is not sent until that write has finished. Only vote requests may be sent
//! earlier. Likewise, this node's own vote and entries count towards a majority only once they are
//! durable.
//!
//! The log may be truncated while a write is in progress, so a write identifies its last entry by
//! both index and term.

use std::collections::VecDeque;
use std::mem::discriminant;

use crate::extensions::events;
use crate::{Batch, Body, HardState, Message, NodeId, Position, Raft, Suffix, Term};

/// The sequence number of a change to the persistent state. It is 0 for the loaded state, and
/// increases by one with each change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct WriteId(pub u64);

/// A batch of changes that the caller must make durable in the storage.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Write {
    /// The ID of the latest change in this write. Once the write finishes, that change and all
    /// earlier ones are durable.
    pub id: WriteId,
    /// The data to write.
    pub batch: Batch,
}

/// A message, and the write that must be durable before it is sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Outgoing {
    pub(crate) relies_on: WriteId,
    pub(crate) message: Message,
}

/// The write in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Writing {
    pub(crate) id: WriteId,
    /// The last log entry that this write makes durable. The index alone would not identify it,
    /// because a new leader can overwrite the entry while the write is in progress.
    pub(crate) end: Position,
    /// The length of the snapshot data in the write, in bytes.
    pub(crate) snapshot: usize,
}

/// Which parts of the persistent state are durable.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct Durability {
    /// The ID of the latest change to the persistent state, which may not be durable yet.
    pub(crate) latest: WriteId,
    /// The ID of the latest change to the term or the vote.
    pub(crate) hard_state: WriteId,
    /// The ID of the latest change that is durable.
    durable: WriteId,
    /// The write in progress.
    writing: Option<Writing>,
    /// The first log index whose change has not been handed to the storage yet, if there is one.
    pub(crate) unwritten: Option<u64>,
    /// The ID of the change that installed the latest snapshot.
    pub(crate) snapshot: WriteId,
    /// Whether the latest snapshot still has to be handed to the storage.
    pub(crate) snapshot_unwritten: bool,
    /// The index up to which the current log is durable.
    pub(crate) log: u64,
    pub(crate) outbox: VecDeque<Outgoing>,
}

impl Durability {
    pub(crate) fn loaded(last: u64) -> Durability {
        Durability {
            log: last,
            ..Durability::default()
        }
    }

    /// The size of the snapshot data in the write in progress, in bytes. Zero if the storage keeps
    /// snapshots in separate files, because their data is then not part of the batch.
    pub(crate) fn snapshot_being_written(&self) -> u64 {
        self.writing.map_or(0, |writing| writing.snapshot as u64)
    }

    /// Records a change to the term or the vote.
    fn hard_state_changed(&mut self) {
        self.add_change();
        self.hard_state = self.latest;
    }

    /// Records that the log changed from `index` on.
    pub(crate) fn log_changed(&mut self, index: u64) {
        self.add_change();
        let first = self.unwritten.map_or(index, |first| first.min(index));
        self.unwritten = Some(first);
        self.log = self.log.min(index - 1);
    }

    /// Records that the whole log was replaced by one that begins at `index`.
    pub(crate) fn log_replaced(&mut self, index: u64) {
        self.add_change();
        self.unwritten = Some(index);
        self.log = 0;
    }

    /// Advances the ID of the latest change, so that `take_write` will produce another write.
    pub(crate) fn add_change(&mut self) {
        self.latest.0 += 1;
    }

    /// Records a new snapshot.
    pub(crate) fn snapshot_changed(&mut self) {
        self.add_change();
        self.snapshot = self.latest;
        self.snapshot_unwritten = true;
    }
}

impl Raft {
    /// Collects all changes since the previous write, unless that write is still in progress.
    #[cfg_attr(not(debug_assertions), inline)]
    pub(crate) fn begin_write(&mut self) -> Option<Write> {
        let durability = &mut self.durability;
        if durability.writing.is_some() || durability.latest == durability.durable {
            return None;
        }
        let end = self.log.last();
        let id = durability.latest;
        let snapshot = std::mem::take(&mut durability.snapshot_unwritten);
        let data = self.snapshots.latest.as_ref().filter(|_| snapshot);
        durability.writing = Some(Writing {
            id,
            end,
            snapshot: data.map_or(0, |snapshot| snapshot.data.len()),
        });
        let held = self.snapshots.last().index;
        let log = durability.unwritten.take().map(|first| {
            // Skip the entries that the snapshot covers, since they no longer need to be written.
            let first = first.max(held + 1);
            let entries = self.log.share(first, usize::MAX);
            Suffix { first, entries }
        });
        let mut batch = Batch::new(self.hard_state());
        batch.snapshot = data.cloned();
        batch.snapshot_length = self.snapshots.stored_length.filter(|_| snapshot);
        batch.log = log;
        Some(Write { id, batch })
    }

    /// The size of the entries in the write in progress, in bytes.
    #[doc(hidden)]
    pub fn bytes_being_written(&self) -> u64 {
        let (durable, writing) = (self.durability.log, self.durability.writing);
        let end = writing.map(|writing| writing.end.index);
        end.map_or(0, |end| self.log.bytes_between(durable, end) as u64)
    }

    /// Records that the write in progress is durable, and continues what was waiting for it.
    pub(crate) fn end_write(&mut self, id: WriteId) {
        let writing = self.durability.writing.take();
        let writing = writing.filter(|writing| writing.id == id);
        let writing = writing.expect("only the write in progress can become durable");
        self.durability.durable = id;
        // The log may have been truncated during the write. If the last written entry is still in
        // the log, so are all entries before it: "if two entries in different logs have the same
        // index and term, then the logs are identical in all preceding entries" (5.3).
        if self.log.contains(writing.end) {
            self.durability.log = self.durability.log.max(writing.end.index);
        }
        self.count_own_vote();
        self.acknowledge_written();
        self.count_own_entries();
    }

    /// Takes the messages that no longer wait for a write.
    #[cfg_attr(not(debug_assertions), inline)]
    pub(crate) fn take_ready_messages(&mut self) -> Vec<Message> {
        // Each message waits for the write (`relies_on`) of the term and vote that were current
        // when it was queued. Writes finish in order, so the ready messages are at the front.
        let durable = self.durability.durable;
        let outbox = &mut self.durability.outbox;
        let ready = outbox.iter().take_while(|out| out.relies_on <= durable);
        let ready = ready.count();
        let mut messages = Vec::with_capacity(ready);
        while messages.len() < ready
            && let Some(out) = outbox.pop_front()
        {
            messages.push(out.message);
        }
        messages
    }

    /// The ID of the latest change to the persistent state, which may not be durable yet.
    #[doc(hidden)]
    pub fn latest_write(&self) -> WriteId {
        self.durability.latest
    }

    /// The ID of the latest change that is durable.
    #[doc(hidden)]
    pub fn durable_write(&self) -> WriteId {
        self.durability.durable
    }

    /// Whether the complete persistent state is durable.
    pub fn is_durable(&self) -> bool {
        self.durability.latest == self.durability.durable
    }

    /// Whether the current term and vote are durable.
    #[doc(hidden)]
    pub fn is_hard_state_durable(&self) -> bool {
        self.durability.hard_state <= self.durability.durable
    }

    /// The ID of the change that installed the latest snapshot.
    #[doc(hidden)]
    pub fn snapshot_write(&self) -> WriteId {
        self.durability.snapshot
    }

    /// Whether a write is in progress.
    #[doc(hidden)]
    pub fn is_writing(&self) -> bool {
        self.durability.writing.is_some()
    }

    /// The index up to which the current log is durable on this node.
    pub fn durable_log(&self) -> u64 {
        self.durability.log
    }

    /// Sets the term and the vote. **No other function changes them.** Messages queued from now on
    /// wait until this change is durable.
    pub(crate) fn set_hard_state(&mut self, new: HardState) {
        let old = self.hard_state();
        assert!(
            new.term >= old.term,
            "terms never go back (5.1): {old:?} cannot become {new:?}"
        );
        assert!(
            new.term > old.term || old.voted_for.is_none(),
            "a vote is given once (5.2): {old:?} cannot become {new:?}"
        );
        if new.term > old.term {
            // A new term invalidates queued messages of earlier terms, and the partial snapshot of
            // an earlier leader.
            self.durability.outbox.clear();
            self.snapshots.forget_chunks();
        }
        self.hard_state = new;
        self.durability.hard_state_changed();
        events::term_or_vote_changed(self, old);
    }

    /// Queues a message with the current term. It is sent once the term and the vote are durable.
    pub(crate) fn send(&mut self, to: NodeId, body: Body) {
        self.send_in_term(to, self.term(), body);
    }

    pub(crate) fn send_in_term(&mut self, to: NodeId, term: Term, body: Body) {
        let message = Message {
            from: self.id(),
            to,
            term,
            body,
        };
        let relies_on = self.durability.hard_state;
        let outbox = &mut self.durability.outbox;
        if relies_on > self.durability.durable {
            // This message must wait for a write. Let it replace any queued message of the same
            // kind to the same node, so that the queue stays bounded if the disk hangs.
            let kind = discriminant(&message.body);
            outbox.retain(|out| out.message.to != to || discriminant(&out.message.body) != kind);
        }
        outbox.push_back(Outgoing { relies_on, message });
    }

    /// Allows all queued messages to be sent without waiting for the pending write. A candidate
    /// uses this to request votes while it is still writing its own vote.
    pub(crate) fn release_messages(&mut self) {
        for out in &mut self.durability.outbox {
            out.relies_on = self.durability.durable;
        }
    }
}
