//! The log (5.3): entries numbered from 1, each with the term in which a leader received it. A
//! snapshot can replace the beginning of the log (section 7).

pub(crate) mod entries;

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};
use std::ops::Range;

use biglock_base::Time;

use crate::{Entries, Entry, Payload, Position, Term};

/// The part of a node's log that is in memory. It excludes compacted entries.
#[derive(Clone, Debug, Default)]
pub struct Log {
    /// The term and index of the entry just before the first one in memory.
    before: Position,
    /// The timestamp of the last entry that is no longer in memory.
    before_time: Time,
    /// The position of the last entry, cached because every critical section reads it.
    last: Position,
    /// The entries, split into runs of consecutive entries with one allocation each. Where the log
    /// is split affects only memory management, not the protocol.
    runs: VecDeque<Run>,
    /// The total size of the entries, in bytes.
    bytes: usize,
}

/// Consecutive entries of a log. A run is never empty.
#[derive(Clone, Debug)]
struct Run {
    /// The index of the first entry.
    first: u64,
    entries: Entries,
    /// The total size of the entries, in bytes.
    bytes: usize,
}

impl Run {
    fn new(first: u64, entries: Entries) -> Run {
        let bytes = size(&entries);
        Run {
            first,
            entries,
            bytes,
        }
    }

    /// Shrinks the run to the entries at the offsets `part`. Returns the number of bytes removed.
    fn keep(&mut self, part: Range<usize>) -> usize {
        let gone = size(&self.entries[..part.start]) + size(&self.entries[part.end..]);
        self.first += part.start as u64;
        self.entries = self.entries.part(part);
        self.bytes -= gone;
        gone
    }

    /// The index of the last entry.
    #[cfg_attr(not(debug_assertions), inline)]
    fn last(&self) -> u64 {
        self.first + self.entries.len() as u64 - 1
    }

    /// The number of entries in this run before `index`.
    fn before(&self, index: u64) -> usize {
        let before = index.saturating_sub(self.first);
        usize::try_from(before).map_or(self.entries.len(), |count| count.min(self.entries.len()))
    }
}

/// The minimum number of entries for which an appended batch becomes a `Run` of its own. Smaller
/// batches are copied into the log's last run if possible, because the overhead of a run would
/// exceed the size of their entries.
const MIN_RUN_LEN: usize = 8;

/// The size in bytes at which a `Run` stops growing. A run can only be freed as a whole, so a
/// larger one would keep compacted entries in memory for longer.
const MAX_RUN_BYTES: usize = 1 << 20;

/// How many runs at the end of the log a lookup scans before it falls back to binary search.
const RECENT_RUNS: usize = 4;

impl Log {
    /// Creates an empty log.
    pub fn new() -> Log {
        Log::default()
    }

    /// Creates an empty log that continues after a snapshot whose last included entry is `before`.
    pub fn after(before: Position, time: Time) -> Log {
        Log {
            before,
            before_time: time,
            last: before,
            ..Log::default()
        }
    }

    /// The position of the last entry.
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn last(&self) -> Position {
        debug_assert_eq!(self.last, self.find_last());
        self.last
    }

    fn find_last(&self) -> Position {
        let Some(run) = self.runs.back() else {
            return self.before;
        };
        let (term, index) = (run.entries[run.entries.len() - 1].term, run.last());
        Position { term, index }
    }

    /// The timestamp of the last entry.
    pub fn last_time(&self) -> Time {
        let last = self.runs.back().and_then(|run| run.entries.last());
        last.map_or(self.before_time, |entry| entry.time)
    }

    /// The term and index of the entry just before the first one in memory.
    pub fn before(&self) -> Position {
        self.before
    }

    /// The index of the first entry in memory. For an empty log, the index of the next entry.
    pub fn first(&self) -> u64 {
        self.before.index + 1
    }

    /// The total size of the entries, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of the entries in memory up to `index`, in bytes.
    pub(crate) fn bytes_until(&self, index: u64) -> usize {
        self.bytes_between(self.before.index, index)
    }

    /// The total size in bytes of the in-memory entries with indexes in `after + 1..=last`. This
    /// does not scan the rest of the log.
    pub(crate) fn bytes_between(&self, after: u64, last: u64) -> usize {
        let (first, last) = (self.run_of(after + 1).unwrap_or(0), last.max(after));
        let covered = self.runs.range(first..);
        let covered = covered.take_while(|run| run.first <= last);
        let sizes = covered.map(|run| {
            if run.first > after && run.last() <= last {
                run.bytes
            } else {
                size(&run.entries[run.before(after + 1)..run.before(last + 1)])
            }
        });
        sizes.sum()
    }

    /// The first index of the longest suffix of the log that fits into `bytes`. The suffix never
    /// splits a `Run` (entries that share an allocation), so it may be shorter than `bytes` allows.
    pub(crate) fn first_within(&self, bytes: usize) -> u64 {
        let mut left = bytes;
        let mut first = self.last().index + 1;
        for run in self.runs.iter().rev() {
            if run.bytes > left {
                break;
            }
            left -= run.bytes;
            first = run.first;
        }
        first
    }

    /// The entry at `index`, if it is in memory.
    pub fn get(&self, index: u64) -> Option<&Entry> {
        let run = self.runs.get(self.run_of(index)?)?;
        run.entries.get(run.before(index))
    }

    /// The offset in `runs` of the run that contains the entry at `index`. Returns the last run for
    /// an index beyond the end of the log, and `None` for one before the first entry in memory.
    fn run_of(&self, index: u64) -> Option<usize> {
        // Most lookups are near the end of the log, so try the last few runs first. Otherwise use
        // binary search, because there can be as many runs as entries.
        let mut recent = (0..self.runs.len()).rev().take(RECENT_RUNS);
        let recent = recent.find(|&run| self.runs[run].first <= index);
        recent.or_else(|| {
            self.runs
                .partition_point(|run| run.first <= index)
                .checked_sub(1)
        })
    }

    /// The term of the entry at `index`. It is known for the entries in memory, and for the entry
    /// just before the first of them. Index 0 has term 0.
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn term_at(&self, index: u64) -> Option<Term> {
        if index >= self.last.index {
            return (index == self.last.index).then_some(self.last.term);
        }
        if index == self.before.index {
            return Some(self.before.term);
        }
        self.get(index).map(|entry| entry.term)
    }

    /// Whether the log has an entry with this index and term: the consistency check of
    /// AppendEntries (5.3).
    pub fn contains(&self, position: Position) -> bool {
        self.term_at(position.index) == Some(position.term)
    }

    /// Returns as many entries from index `first` on as fit into `bytes`. The first entry, if it
    /// exists, is returned even if it is larger. The result shares the log's memory if the entries
    /// are in one allocation, and is a copy otherwise.
    ///
    /// # Panics
    /// If the entry at `first` is no longer in memory.
    pub fn share(&self, first: u64, bytes: usize) -> Entries {
        self.share_until(first, u64::MAX, bytes)
    }

    /// Like [`share`](Log::share), but ends at index `last`.
    ///
    /// # Panics
    /// If the entry at `first` is no longer in memory.
    pub fn share_until(&self, first: u64, last: u64, bytes: usize) -> Entries {
        assert!(
            first > self.before.index,
            "entry {first} is no longer in memory"
        );
        let run = self.run_of(first).map(|run| &self.runs[run]);
        // Usually the entries are in one run that fits as a whole, so their sizes do not matter.
        let last = last.min(self.last.index);
        if let Some(run) = run.filter(|run| last <= run.last() && run.bytes <= bytes) {
            return run.entries.part(run.before(first)..run.before(last + 1));
        }
        let mut left = bytes;
        let mut count = 0;
        for (_, entry) in self.iter_from(first).take_while(|(i, _)| *i <= last) {
            let size = entry.size();
            if count > 0 && size > left {
                break;
            }
            left = left.saturating_sub(size);
            count += 1;
        }
        match run.map(|run| (run, run.before(first))) {
            Some((run, from)) if from + count <= run.entries.len() => {
                run.entries.part(from..from + count)
            }
            _ => {
                let entries = self.iter_from(first).take(count);
                entries.map(|(_, entry)| entry.clone()).collect()
            }
        }
    }

    /// Returns the index of the last entry that is in the same allocation as the entry at `first`.
    /// The entries up to there can be shared without copying. `None` if they are so few that
    /// copying is cheaper.
    #[doc(hidden)]
    pub fn shared_until(&self, first: u64) -> Option<u64> {
        let last = self.runs.get(self.run_of(first)?)?.last();
        (last + 1 >= first + MIN_RUN_LEN as u64).then_some(last)
    }

    /// All entries in memory, with their indexes.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &Entry)> {
        self.iter_from(self.first())
    }

    /// The entries in memory from index `first` on, with their indexes.
    pub fn iter_from(&self, first: u64) -> impl Iterator<Item = (u64, &Entry)> {
        let runs = self.runs.range(self.run_of(first).unwrap_or(0)..);
        runs.flat_map(move |run| {
            let from = run.before(first);
            (run.first + from as u64..).zip(&run.entries[from..])
        })
    }

    /// Calls `found` for each entry from index `first` on that sets the members or the registry.
    pub(crate) fn for_each_setting(&self, first: u64, mut found: impl FnMut(u64, &Payload)) {
        let mut visit = |(index, entry): (u64, &Entry)| {
            if entry.payload.is_setting() {
                found(index, &entry.payload);
            }
        };
        // A leader calls this after each proposal, so handle the last entry without a search.
        match self.runs.back().and_then(|run| run.entries.last()) {
            Some(entry) if first == self.last.index => visit((first, entry)),
            _ => self.iter_from(first).for_each(visit),
        }
    }

    /// The position of the last known entry whose term is at most `term`.
    pub fn last_of(&self, term: Term) -> Position {
        let index = self.end_of(|entry| entry.term <= term) - 1;
        let term = self.term_at(index).unwrap_or_default();
        Position { term, index }
    }

    /// The index of the first entry whose term is at least `term`. If there is none, the index
    /// after the last entry.
    pub fn first_of(&self, term: Term) -> u64 {
        self.end_of(|entry| entry.term < term)
    }

    /// Finds, by binary search, the index after the last entry for which `holds` is true. `holds`
    /// must be true only for a prefix of the log, as `entry.term <= term` is.
    fn end_of(&self, holds: impl Fn(&Entry) -> bool) -> u64 {
        let begins_so = |run: &Run| run.entries.first().is_some_and(&holds);
        let begin = self.runs.partition_point(begins_so);
        match begin.checked_sub(1).and_then(|run| self.runs.get(run)) {
            Some(run) => run.first + run.entries.partition_point(holds) as u64,
            None => self.first(),
        }
    }

    /// Appends an entry.
    ///
    /// # Panics
    /// If its term is lower than the last entry's. Terms never decrease along a log.
    pub fn push(&mut self, entry: Entry) {
        let last = self.last();
        let size = check(last.term, &entry);
        self.bytes += size;
        (self.last.term, self.last.index) = (entry.term, last.index + 1);
        let alone = match self.runs.back_mut() {
            Some(run) if run.bytes < MAX_RUN_BYTES => {
                let alone = run.entries.push(entry);
                run.bytes += if alone.is_none() { size } else { 0 };
                alone
            }
            _ => Some(entry),
        };
        if let Some(entry) = alone {
            let entries = vec![entry].into();
            self.runs.push_back(Run::new(last.index + 1, entries));
        }
    }

    /// Appends several entries at once.
    ///
    /// # Panics
    /// Like [`push`](Log::push).
    pub fn append(&mut self, entries: Entries) {
        if entries.len() < MIN_RUN_LEN {
            return entries.iter().for_each(|entry| self.push(entry.clone()));
        }
        let Position { mut term, index } = self.last();
        let mut bytes = 0;
        for entry in &entries {
            bytes += check(term, entry);
            term = entry.term;
        }
        self.bytes += bytes;
        self.runs.push_back(Run {
            first: index + 1,
            entries,
            bytes,
        });
        self.last = self.find_last();
    }

    /// Removes the entry at `index` and all that follow it.
    pub fn truncate_from(&mut self, index: u64) {
        if index > self.last.index {
            return;
        }
        while let Some(run) = self.runs.back_mut()
            && index <= run.last()
        {
            let keep = run.before(index);
            self.bytes -= run.keep(0..keep);
            if keep == 0 {
                self.runs.pop_back();
            }
        }
        self.last = self.find_last();
    }

    /// Compacts the log up to `last`, the last included entry of a snapshot.
    pub(crate) fn begin_after(&mut self, last: Position, time: Time) {
        self.compact_to(last.index);
        (self.before, self.before_time) = (last, time);
        self.last = self.find_last();
    }

    /// All entries in memory, in order.
    pub(crate) fn into_entries(self) -> Vec<Entries> {
        self.runs.into_iter().map(|run| run.entries).collect()
    }

    /// Removes the entries up to and including `index`, and returns them. A snapshot covers them.
    pub fn compact_to(&mut self, index: u64) -> Vec<Entries> {
        let mut removed = Vec::new();
        while let Some(run) = self.runs.front_mut()
            && run.first <= index
        {
            let (gone, count) = (run.before(index + 1), run.entries.len());
            let last = &run.entries[gone - 1];
            self.before = Position {
                term: last.term,
                index: run.first + gone as u64 - 1,
            };
            self.before_time = last.time;
            if gone < count {
                self.bytes -= run.keep(gone..count);
            } else if let Some(run) = self.runs.pop_front() {
                self.bytes -= run.bytes;
                removed.push(run.entries);
            }
        }
        removed
    }
}

/// The total size of these entries, in bytes.
fn size(entries: &[Entry]) -> usize {
    entries.iter().map(Entry::size).sum()
}

/// Asserts that the term of `entry` is at least `last`, the previous entry's term. Returns the size
/// of `entry` in bytes.
fn check(last: Term, entry: &Entry) -> usize {
    assert!(
        entry.term >= last,
        "an entry of {} cannot follow one of {last}",
        entry.term
    );
    entry.size()
}

impl PartialEq for Log {
    fn eq(&self, other: &Log) -> bool {
        (self.before, self.before_time, self.last())
            == (other.before, other.before_time, other.last())
            && self.iter().eq(other.iter())
    }
}

impl Eq for Log {}

impl Hash for Log {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // Hash the log as a flat list: the model checker identifies states by this hash.
        (self.before, self.before_time).hash(state);
        self.iter().count().hash(state);
        self.iter().for_each(|(_, entry)| entry.hash(state));
        self.bytes.hash(state);
    }
}

/// Adds many entries, for example from a disk, in allocations of limited size, so that their memory
/// can be freed step by step.
impl Extend<Entry> for Log {
    fn extend<I: IntoIterator<Item = Entry>>(&mut self, entries: I) {
        let mut entries = entries.into_iter();
        loop {
            let run: Entries = entries.by_ref().take(Entries::MAX_SHARED).collect();
            if run.is_empty() {
                return;
            }
            self.append(run);
        }
    }
}

impl FromIterator<Entry> for Log {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Log {
        let mut log = Log::new();
        log.extend(entries);
        log
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entries of growing size, in runs of several lengths.
    fn log() -> Log {
        let entry = |size: usize| Entry {
            term: Term(1),
            time: Time::ZERO,
            payload: Payload::Command(vec![0; size].into()),
        };
        let mut log = Log::after(Position::default(), Time::ZERO);
        log.append((1..=9).map(entry).collect());
        log.push(entry(10));
        // A shared run gets no further entries.
        let _shared = log.share(10, usize::MAX);
        log.push(entry(11));
        log.append((12..=30).map(entry).collect());
        log.compact_to(3);
        log
    }

    #[test]
    fn sizes_of_any_part_of_the_log() {
        let log = log();
        for after in 0..=31 {
            for last in 0..=32 {
                let part = log.iter().filter(|(i, _)| (after + 1..=last).contains(i));
                let size: usize = part.map(|(_, entry)| entry.size()).sum();
                assert_eq!(log.bytes_between(after, last), size, "({after}, {last}]");
            }
        }
        assert_eq!(log.bytes_until(u64::MAX - 1), log.bytes());
    }

    #[test]
    fn the_settings_are_found_from_any_index() {
        let members = Payload::Members(crate::Members::default());
        let others = Payload::Members(crate::Members::voting([crate::NodeId(1)]));
        let mut log = log();
        for payload in [&members, &Payload::Noop, &others] {
            log.push(Entry {
                term: Term(1),
                time: Time::ZERO,
                payload: payload.clone(),
            });
        }
        let settings = [(31, members), (33, others)];
        for last in (30..=33).rev() {
            log.truncate_from(last + 1);
            for first in 0..=35 {
                let mut found = Vec::new();
                log.for_each_setting(first, |index, payload| found.push((index, payload.clone())));
                let expected = settings.iter().filter(|(i, _)| (first..=last).contains(i));
                assert!(found.iter().eq(expected), "[{first}, {last}]: {found:?}");
            }
        }
    }

    #[test]
    fn any_part_of_the_log_is_shared_as_far_as_it_fits() {
        let log = log();
        for (first, last) in (4..=32).flat_map(|first| (0..=32).map(move |last| (first, last))) {
            for bytes in (0..1500).step_by(7).chain([usize::MAX]) {
                let part = log.iter().filter(|(i, _)| (first..=last).contains(i));
                let mut part: Vec<Entry> = part.map(|(_, entry)| entry.clone()).collect();
                while part.len() > 1 && size(&part) > bytes {
                    part.pop();
                }
                let shared = log.share_until(first, last, bytes);
                assert_eq!(*shared, *part, "[{first}, {last}] in {bytes} bytes");
            }
        }
    }
}
