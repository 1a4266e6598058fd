//! The part of the log that is only on disk.
//!
//! A node whose storage can read the log keeps only its end in memory. The rest is committed and
//! applied, so only followers that lag behind need it. A thread reads it without the lock.

use std::collections::BTreeSet;

use super::{Entries, NodeId, Position, ProgressState, Raft, Role, Term};

/// Entries that must be read for a follower.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EntriesToRead {
    /// The follower.
    pub to: NodeId,
    /// The term in which this node leads.
    pub term: Term,
    /// The index of the first entry to send.
    pub first: u64,
    /// The position before it. `None` if the entry there must be read, too, for its term.
    pub prev: Option<Position>,
    /// The index of the last entry that may be read.
    pub last: u64,
    /// Whether to read only the term before the first entry, for a message without entries.
    pub only_term: bool,
    /// The maximum size of the entries, in bytes. A single entry may be longer.
    pub max_payload: usize,
}

/// The maximum size of the log in memory, in bytes.
const MAX_MEMORY: usize = 32 << 20;

/// What a node knows of its log on disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct DiskLog {
    /// The size of the log that stays in memory, in bytes.
    memory: usize,
    /// The index of the first entry that the storage has.
    pub(super) first: u64,
    /// The size of the entries after the latest snapshot that are no longer in memory, in bytes.
    left: usize,
    /// The size of the entries since the previous snapshot that the snapshot in progress covers.
    covered: usize,
    pub(super) to_read: Vec<EntriesToRead>,
    /// The followers for which entries are being read.
    pub(super) reading: BTreeSet<NodeId>,
}

impl DiskLog {
    /// Forgets what belongs to an earlier term.
    pub(super) fn term_changed(&mut self) {
        self.to_read.clear();
        self.reading.clear();
    }
}

impl Raft {
    /// Keeps only the end of the log in memory from now on. The storage can read the rest.
    pub fn read_log_from_disk(&mut self) {
        self.disk_log = Some(DiskLog {
            memory: MAX_MEMORY.min(self.settings.snapshot_every / 2),
            first: self.log.first(),
            ..DiskLog::default()
        });
    }

    /// Changes the size of the log that stays in memory, in bytes, for models and simulators.
    pub fn limit_log_memory_to(&mut self, bytes: usize) {
        if let Some(disk) = &mut self.disk_log {
            disk.memory = bytes;
        }
    }

    /// The size of the entries after the latest snapshot that are no longer in memory, in bytes.
    pub(super) fn left_bytes(&self) -> usize {
        self.disk_log.as_ref().map_or(0, |disk| disk.left)
    }

    /// Removes entries from memory that are durable and applied, if the log takes too much of it.
    pub(super) fn limit_log_memory(&mut self) {
        let Some(limit) = self.disk_log.as_ref().map(|disk| disk.memory) else {
            return;
        };
        if self.log.bytes() <= limit {
            return;
        }
        // The last applied entry stays, because a snapshot needs its time.
        let removable = self.applied.saturating_sub(1).min(self.durability.log);
        // Half of it, so that this is not due again at the next entry.
        let until = self.log.first_within(limit / 2).saturating_sub(1);
        let until = until.min(removable);
        if until <= self.log.before().index {
            return;
        }
        let before = self.log.bytes();
        self.compact_to(until);
        let removed = before - self.log.bytes();
        // The snapshot covers the first of them.
        let covered = removed.min(self.kept_bytes);
        self.kept_bytes -= covered;
        if let Some(disk) = &mut self.disk_log {
            disk.left += removed - covered;
        }
    }

    /// Notes that a snapshot of another node replaced the log up to `last`.
    pub(super) fn log_installed(&mut self, last: u64) {
        if let Some(disk) = &mut self.disk_log {
            (disk.first, disk.left, disk.covered) = (last + 1, 0, 0);
        }
    }

    /// Notes that a snapshot of the applied state begins.
    pub(super) fn snapshot_begins(&mut self) {
        let covered = self.bytes_since_snapshot();
        if let Some(disk) = &mut self.disk_log {
            disk.covered = covered;
        }
    }

    /// Adapts the log to a snapshot that is complete. `since` is the size of the entries that were
    /// applied since the snapshot before it.
    pub(super) fn snapshot_ends(&mut self, previous: u64, since: usize) {
        let last = self
            .snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.last.index);
        let needed = self.needed_from().clamp(previous.max(1), last + 1);
        self.kept_bytes = self.log.bytes_until(last);
        let here = self.log.bytes() - self.kept_bytes - self.unapplied;
        if let Some(disk) = &mut self.disk_log {
            disk.left = since.saturating_sub(disk.covered + here);
            disk.covered = 0;
            disk.first = disk.first.max(needed);
        }
    }

    /// The index of the first entry that a live follower still needs.
    fn needed_from(&self) -> u64 {
        let Role::Leader(leading) = &self.role else {
            return u64::MAX;
        };
        let patience = self.settings.patience();
        let live = leading.followers.values();
        let live = live.filter(|follower| leading.now < follower.heard + patience);
        let needed = live.map(|follower| match &follower.sending {
            // The entry before the next one is read for its term.
            ProgressState::Snapshot { snapshot, .. } => snapshot.last.index,
            _ => follower.matched,
        });
        needed.min().unwrap_or(u64::MAX)
    }

    /// The first entry that the storage must keep although the latest snapshot covers it.
    pub(super) fn keep_from(&self) -> Option<u64> {
        let last = self.snapshot.as_ref()?.last.index;
        let disk = self.disk_log.as_ref()?;
        Some(disk.first).filter(|first| *first <= last)
    }

    /// Whether the entries that follow `index` can be read, and the term at `index` is known or can
    /// be read.
    pub(super) fn is_on_disk(&self, index: u64) -> bool {
        let first = self.disk_log.as_ref().map(|disk| disk.first);
        let begins_here = |first| first == index + 1 && self.known_position(index).is_some();
        first.is_some_and(|first| first <= index || begins_here(first))
    }

    /// The position at `index`, if it is known without the entry there.
    pub(super) fn known_position(&self, index: u64) -> Option<Position> {
        let last = self.snapshot.as_ref().map(|snapshot| snapshot.last);
        let known = [Some(Position::default()), last];
        known.into_iter().flatten().find(|at| at.index == index)
    }

    /// Requests the entries from `first` on for a follower.
    pub(super) fn read_entries_for(&mut self, to: NodeId, first: u64, only_term: bool) {
        let (term, last) = (self.term(), self.log.before().index);
        let prev = self.known_position(first - 1);
        let max_payload = self.message_payload();
        if let Some(disk) = &mut self.disk_log
            && disk.reading.insert(to)
        {
            disk.to_read.push(EntriesToRead {
                to,
                term,
                first,
                prev,
                last,
                only_term,
                max_payload,
            });
        }
    }

    /// Whether entries are being read for this follower.
    pub(super) fn reads_entries_for(&self, to: NodeId) -> bool {
        let disk = self.disk_log.as_ref();
        disk.is_some_and(|disk| disk.reading.contains(&to))
    }

    /// The entries that are due to be read. [`Raft::entries_read`] reports each result.
    pub fn take_entries_to_read(&mut self) -> Vec<EntriesToRead> {
        let disk = self.disk_log.as_mut();
        disk.map_or(Vec::new(), |disk| std::mem::take(&mut disk.to_read))
    }

    /// Whether entries are due to be read.
    pub fn has_entries_to_read(&self) -> bool {
        let disk = self.disk_log.as_ref();
        disk.is_some_and(|disk| !disk.to_read.is_empty())
    }

    /// Sends entries that were read from disk. `found` has the position before them. It is `None` if
    /// the storage no longer has them: the follower gets a snapshot instead.
    pub fn entries_read(&mut self, of: &EntriesToRead, found: Option<(Position, Entries)>) {
        let EntriesToRead {
            to, term, first, ..
        } = *of;
        if term != self.term() {
            return;
        }
        if let Some(disk) = &mut self.disk_log {
            disk.reading.remove(&to);
            if found.is_none() {
                disk.first = disk.first.max(first + 1);
            }
        }
        // A reply may have changed the next index meanwhile.
        let expected = self.follower(to).is_some_and(|follower| {
            follower.next == first && !matches!(follower.sending, ProgressState::Snapshot { .. })
        });
        if let Some((prev, entries)) = found
            && expected
        {
            self.send_entries_after(to, prev, entries);
        }
        if !of.only_term {
            self.send_to(to);
        }
    }
}
