//! Holds the entries of the log during replay, about as compactly as a serving node does.
//!
//! A node with one client writes a record for each command. If replay kept each record as it was
//! decoded, a small entry would need more memory for its record than for itself. So the entries of
//! consecutive records are collected into one allocation, and small commands are copied out of
//! their records.

use std::collections::VecDeque;

use biglock_raft::{Entry, Payload, Position, SessionRequest, Suffix};
use bytes::Bytes;

use super::state::Change;

/// The number of entries from which a record becomes a part of its own, without being copied.
const MIN_SEPARATE_ENTRIES: usize = 8;

/// The limits of a part that is collected from several records. The node's log takes over each
/// part, and can only free it as a whole.
const MAX_COLLECTED_ENTRIES: usize = 1024;
const MAX_COLLECTED_BYTES: usize = 1 << 20;

/// The largest total size of a record's entries for which the commands are copied. In a larger
/// record, the headers are too small a share to be worth a copy.
const MAX_COPIED_BYTES: usize = 1024;

/// The log entries collected during replay. Entries from deleted segments are missing at the front,
/// which is fine if a later record refers to a snapshot that covers them.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    /// Non-empty ranges of entries, in log order.
    parts: VecDeque<Suffix>,
    tail: Tail,
}

/// The consecutive entries after `Replayed::parts`, which are being collected into the next part.
#[derive(Debug, Default)]
struct Tail {
    /// The index of the first entry, if there is one.
    first: u64,
    entries: Vec<Entry>,
    /// The total size of the entries.
    bytes: usize,
}

impl Tail {
    /// Whether there are entries, and the last one is just before `index`.
    fn ends_before(&self, index: u64) -> bool {
        !self.entries.is_empty() && self.first + self.entries.len() as u64 == index
    }
}

impl Replayed {
    /// Replays one log record. `snapshot` is the last entry covered by the latest snapshot, as of
    /// the end of this record.
    pub(super) fn apply(&mut self, change: &Change, snapshot: Position) {
        if change.snapshot.is_some() {
            self.drop_before(snapshot.index + 1);
        }
        let Some(suffix) = &change.log else {
            return;
        };
        if !self.tail.ends_before(suffix.first) {
            self.truncate_from(suffix.first);
        }
        if let Some(part) = cut(suffix, snapshot.index + 1, u64::MAX) {
            self.append(part);
        }
    }

    /// The index of the first entry, if there is one.
    pub(super) fn first(&self) -> Option<u64> {
        let in_tail = self.tail.entries.first().map(|_| self.tail.first);
        self.parts.front().map(|part| part.first).or(in_tail)
    }

    /// All entries, as non-empty ranges in log order.
    pub(super) fn into_parts(mut self) -> VecDeque<Suffix> {
        self.close_tail();
        self.parts
    }

    /// Drops the entries before `index`.
    fn drop_before(&mut self, index: u64) {
        self.close_tail();
        while let Some(part) = self.parts.pop_front() {
            if let Some(rest) = cut(&part, index, u64::MAX) {
                self.parts.push_front(rest);
                break;
            }
        }
    }

    /// Drops the entries from `index` on.
    fn truncate_from(&mut self, index: u64) {
        self.close_tail();
        while let Some(part) = self.parts.pop_back() {
            if let Some(rest) = cut(&part, 0, index) {
                self.parts.push_back(rest);
                break;
            }
        }
    }

    /// Adds the entries of one record. They must continue the tail, unless the tail is empty.
    fn append(&mut self, part: Suffix) {
        if part.entries.len() >= MIN_SEPARATE_ENTRIES {
            self.close_tail();
            self.parts.push_back(part);
            return;
        }
        let bytes = size(&part.entries);
        if self.tail.entries.len() + part.entries.len() > MAX_COLLECTED_ENTRIES
            || self.tail.bytes + bytes > MAX_COLLECTED_BYTES
        {
            self.close_tail();
        }
        if self.tail.entries.is_empty() {
            self.tail.first = part.first;
        }
        self.tail.entries.extend(compact_clones(&part.entries));
        self.tail.bytes += bytes;
    }

    /// Moves the entries of the tail, if there are any, into a new part.
    fn close_tail(&mut self) {
        if !self.tail.entries.is_empty() {
            // The part gets an allocation of the exact size, and the tail reuses its own.
            let (first, entries) = (self.tail.first, self.tail.entries.drain(..).collect());
            self.parts.push_back(Suffix { first, entries });
            self.tail.bytes = 0;
        }
    }
}

/// Clones the entries of one record, to keep them for a long time. A decoded command shares the
/// memory of its record, and so keeps all of it allocated. A small record is largely headers, so
/// its commands are copied.
pub(crate) fn compact_clones(entries: &[Entry]) -> impl Iterator<Item = Entry> {
    let is_small = size(entries) <= MAX_COPIED_BYTES;
    entries.iter().cloned().map(move |mut entry| {
        if is_small && let Some(command) = command_of(&mut entry.payload) {
            *command = Bytes::copy_from_slice(command);
        }
        entry
    })
}

fn command_of(payload: &mut Payload) -> Option<&mut Bytes> {
    match payload {
        Payload::Command(command) => Some(command),
        Payload::Session(request) => match &mut **request {
            SessionRequest::Call { command, .. } => Some(command),
            _ => None,
        },
        _ => None,
    }
}

/// The total size of these entries, in bytes.
fn size(entries: &[Entry]) -> usize {
    entries.iter().map(Entry::size).sum()
}

/// Returns the entries of `part` whose indexes are in `from..until`, if there are any.
fn cut(part: &Suffix, from: u64, until: u64) -> Option<Suffix> {
    let end = part.first + part.entries.len() as u64;
    let (first, until) = (from.max(part.first), until.min(end));
    if first >= until {
        return None;
    }
    let within = |index: u64| (index - part.first) as usize;
    let entries = part.entries.part(within(first)..within(until));
    Some(Suffix { first, entries })
}
