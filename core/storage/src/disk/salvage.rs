//! Rewrites a corrupt data directory, keeping only the data that does not depend on the corrupt
//! parts.
//!
//! A corrupt record may have overwritten any earlier entries, so the entries before and after it
//! cannot be joined. They form separate *runs*. Salvaging keeps the latest intact snapshot, and the
//! latest run that continues from that snapshot.
//!
//! A snapshot also ends a run if the run lacks the snapshot's last entry: the entries after the
//! snapshot then continue the leader's log, and not the one on this disk. Entries that intact data
//! shows to be overwritten are dropped, so runs never overlap.
//!
//! # Limits
//!
//! `--salvage` fails if neither a snapshot nor the first log entry is intact. It also fails if the
//! damage has raised a log file's version, because the file then seems to come from a newer
//! release. And it fails if a log file's name has the wrong number, even if the snapshot is intact.
//! Use another directory or a backup in these cases.
//!
//! If the end of the log is damaged or missing, entries after the printed range may be lost too.
//!
//! If the damaged record or snapshot had overwritten uncommitted entries, the salvaged log can end
//! with some of those entries. The writes that replaced them are then lost too, although their
//! indexes are below the printed range.

use std::io::{self, Read};
use std::iter;
use std::path::Path;
use std::sync::Arc;

use biglock_base::codec;
use biglock_lock::Clock;
use biglock_raft::{Entry, HardState, Members, NodeId, Position, Suffix, Term};

use super::error::{other_owner, refused, unknown_format, unreadable, unwritable};
use super::files::{Directory, RealDirectory};
use super::log::record::{self, HEADER};
use super::log::recovery;
use super::log::replayed::compact_clones;
use super::log::segment::{self, Segment};
use super::log::state::{Change, State};
use super::log::write_numbers::{self, WriteNumbers};
use super::shared::Shared;
use super::sizes::Sizes;
use super::snapshot::format;
use super::snapshot::store::Snapshots;
use crate::{SnapshotStore, StorageError};

/// The number of entries in a record of the new log.
const ENTRIES_PER_RECORD: usize = 256;

/// What [`salvage`] found.
#[derive(Debug)]
#[non_exhaustive]
pub struct Salvaged {
    /// A description of each damaged part.
    pub damage: Vec<String>,
    /// The index of the last entry that is kept.
    pub kept: u64,
    /// The last log index according to the intact data. The corrupt parts may have held later
    /// entries.
    pub known: u64,
}

/// Repairs node `id`'s data directory by deleting everything that depends on corrupt data. Returns
/// `None`, and changes nothing, if there is no corruption.
///
/// The node forgets its vote and may lose acknowledged entries. Use this only to bootstrap a new
/// cluster, and only on a copy that no process has open.
///
/// # Errors
/// If the directory belongs to another node or release, has nothing to keep, or the disk fails.
pub fn salvage(path: &Path, id: NodeId) -> Result<Option<Salvaged>, StorageError> {
    let dir = Arc::new(RealDirectory::make(path).map_err(unreadable(path))?);
    salvage_in(dir, path, id, Sizes::default())
}

/// Like [`salvage`], for any directory. Errors refer to the directory as `path`.
pub fn salvage_in(
    dir: Arc<dyn Directory>,
    path: &Path,
    id: NodeId,
    sizes: Sizes,
) -> Result<Option<Salvaged>, StorageError> {
    let mut log = Scan::default();
    let segments = segment::list(&*dir)?;
    let superseding = without_ruined_end(&*dir, &segments)?;
    for (at, &first) in segments.iter().enumerate() {
        log.read_segment(&*dir, first, superseding.get(at + 1).copied(), id)?;
    }
    // A legacy redb database (formats 1 to 3) has no log records to salvage.
    if dir.path("biglock.redb").exists() {
        return Ok(None);
    }
    let (_, last) = WriteNumbers::open(dir.clone()).map_err(unreadable(path))?;
    let acknowledged = last.as_ref().map_or(0, |last| last.acknowledged);
    if log.writes < acknowledged {
        log.record_gap("the end of the log", log.writes + 1, acknowledged);
    }
    let base = log.choose_snapshot(dir.clone(), sizes)?;
    if segments.is_empty() && base.index > 0 {
        log.damage.push("all files of the log".into());
    }
    if log.damage.is_empty() && log.is_complete() {
        let shared = Shared::new(dir.clone(), sizes, Clock::monotonic());
        let has_corrupt_end = !segments.is_empty()
            && recovery::read(&shared, &segments, id).is_ok_and(|read| {
                write_numbers::check(path, &read.state.now, last.as_ref(), read.tail).is_err()
            });
        if !has_corrupt_end {
            return Ok(None);
        }
        log.record_gap("the end of the log", log.writes + 1, log.writes + 1);
    }
    let entries = log.runs.iter().rev().find_map(|run| run.after(base));
    let entries = entries.unwrap_or_default();
    let kept = base.index + entries.len() as u64;
    if kept == 0 {
        let why = "it has no intact snapshot, and its log lacks the first entry: use a backup, or \
            another node's data directory";
        return Err(refused(path, why));
    }
    log.rewrite(&*dir, &segments, id, base, entries)
        .map_err(unwritable(path))?;
    if log.damage.is_empty() {
        log.damage.push("a file of the log, or its end".into());
    }
    Ok(Some(Salvaged {
        damage: log.damage,
        kept,
        known: log.last.max(kept),
    }))
}

/// Returns `segments` up to the last one that has any intact record. Salvage stops reading a
/// segment where the next one begins, but only if that next segment is in the returned list.
///
/// A restart may copy the last write of a segment into a new one. If nothing is left of the new
/// segment, the original is the only copy of that write. Two rare cases remain as limits, in which
/// salvage loses the write although its original is intact:
///
/// - The new segment has no intact record, but a segment after it has one.
/// - The new segment's first record is intact, and the copy after that record is damaged.
fn without_ruined_end<'a>(
    dir: &dyn Directory,
    mut segments: &'a [u64],
) -> Result<&'a [u64], StorageError> {
    while let [earlier @ .., first] = segments
        && !earlier.is_empty()
    {
        let bytes = read_file(dir, *first)?;
        let mut rest = bytes.as_slice();
        let salt = segment::read_salt(&mut rest).unwrap_or_default();
        let numbers = first.saturating_sub(1)..number_limit(*first, &bytes);
        if record::find(&mut rest, salt, numbers).is_some() {
            break;
        }
        segments = earlier;
    }
    Ok(segments)
}

/// Reads the whole file of segment `first`.
fn read_file(dir: &dyn Directory, first: u64) -> Result<Vec<u8>, StorageError> {
    let (name, mut bytes) = (segment::name(first), Vec::new());
    let file = dir.open(&name);
    file.and_then(|mut file| file.read_to_end(&mut bytes))
        .map_err(unreadable(&dir.path(&name)))?;
    Ok(bytes)
}

/// A write number above those of all records that fit into `bytes`, the file of segment `first`.
fn number_limit(first: u64, bytes: &[u8]) -> u64 {
    first.saturating_add((bytes.len() / HEADER) as u64)
}

/// Consecutive entries, recovered from an unbroken sequence of intact records.
struct Run {
    first: u64,
    entries: Vec<Entry>,
    /// True while the next record can continue the run. Only the last run can be open.
    is_open: bool,
}

impl Run {
    /// The index after the last entry.
    fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    /// Returns the recovered entries that follow `snapshot`. Returns `None` if they do not continue
    /// from the snapshot, because of a gap or a conflicting term.
    ///
    /// If the run begins right after the snapshot, only the order of the terms can be checked.
    /// Demanding more would lose the whole log when just the snapshot's record is corrupt.
    fn after(&self, snapshot: Position) -> Option<&[Entry]> {
        let covered = usize::try_from((snapshot.index + 1).checked_sub(self.first)?).ok()?;
        let (before, after) = self.entries.split_at_checked(covered)?;
        let fits = before.last().is_none_or(|last| last.term == snapshot.term)
            && after.first().is_none_or(|next| next.term >= snapshot.term);
        fits.then_some(after)
    }
}

/// The state accumulated from all intact records.
#[derive(Default)]
struct Scan {
    runs: Vec<Run>,
    /// The write number of the latest intact record.
    writes: u64,
    term: Term,
    founders: Option<Members>,
    /// The position of the latest snapshot that an intact record refers to.
    snapshot: Position,
    /// The last log index according to the intact data.
    last: u64,
    damage: Vec<String>,
}

impl Scan {
    /// Reads the intact records of segment `first`. Stops before write number `next`, where the
    /// following segment takes over.
    fn read_segment(
        &mut self,
        dir: &dyn Directory,
        first: u64,
        next: Option<u64>,
        id: NodeId,
    ) -> Result<(), StorageError> {
        let name = segment::name(first);
        let (path, bytes) = (dir.path(&name), read_file(dir, first)?);
        match bytes.strip_prefix(b"biglock-log").and_then(<[u8]>::first) {
            Some(&later) if later > segment::VERSION => {
                let known = format!("formats 1 to {}", segment::VERSION);
                return Err(refused(&path, unknown_format(later, &known)));
            }
            Some(&segment::VERSION) => {}
            _ => self.damage.push(format!("{name}: its beginning")),
        }
        if self.writes + 1 != first {
            self.close_run();
        }
        let mut rest = bytes.as_slice();
        let salt = segment::read_salt(&mut rest).unwrap_or_default();
        // A segment starts with a `State` record, which is numbered `first - 1`.
        let mut expected = first.saturating_sub(1);
        let end = next.unwrap_or(number_limit(first, &bytes));
        while let Some((number, payload)) = record::find(&mut rest, salt, expected..end) {
            if number > expected {
                if expected < first && number == first {
                    self.damage.push(format!("{name}: its first record"))
                } else {
                    self.record_gap(&name, expected.max(first), number - 1)
                }
            }
            (expected, self.writes) = (number + 1, number);
            if number >= first {
                match Change::decode(payload.to_vec()) {
                    Ok(change) => self.add_change(change),
                    Err(_) => self.record_gap(&name, number, number),
                }
            } else if let Ok(state) = codec::bounded::decode::<State>(payload) {
                if state.node != id {
                    return Err(refused(&path, other_owner(state.node, id)));
                }
                self.add_state(state);
            }
        }
        if expected < first {
            self.damage.push(format!("{name}: all of it"));
            self.close_run();
        }
        Ok(())
    }

    fn record_gap(&mut self, place: &str, first: u64, last: u64) {
        self.close_run();
        self.damage.push(if first == last {
            format!("{place}: write {first}")
        } else {
            format!("{place}: writes {first} to {last}")
        });
    }

    fn close_run(&mut self) {
        if let Some(run) = self.runs.last_mut() {
            run.is_open = false;
        }
    }

    fn add_state(&mut self, state: State) {
        self.term = self.term.max(state.now.hard_state.term);
        self.founders = state.founders.or(self.founders.take());
        (self.snapshot, self.last) = (state.now.snapshot, state.now.last);
        self.truncate_from(self.last + 1);
        self.drop_replaced(self.snapshot);
    }

    fn add_change(&mut self, change: Change) {
        self.term = self.term.max(change.hard_state.term);
        self.founders = change.founders.or(self.founders.take());
        self.snapshot = change.snapshot.unwrap_or(self.snapshot);
        self.last = self.last.max(self.snapshot.index);
        if let Some(Suffix { first, entries }) = change.log {
            let last = (first + entries.len() as u64).saturating_sub(1);
            self.last = last.max(self.snapshot.index);
            self.truncate_from(first);
            self.append(first, compact_clones(&entries).collect());
        }
        self.drop_replaced(self.snapshot);
    }

    /// Drops the entries from `index` on, in all runs.
    fn truncate_from(&mut self, index: u64) {
        self.runs.retain(|run| run.first < index);
        if let Some(run) = self.runs.last_mut().filter(|run| index < run.end()) {
            run.entries.truncate((index - run.first) as usize);
        }
    }

    /// Continues the open run if it ends just before `first`, and otherwise starts a new run.
    fn append(&mut self, first: u64, entries: Vec<Entry>) {
        match self.runs.last_mut() {
            Some(run) if run.is_open && run.end() == first => run.entries.extend(entries),
            _ => {
                self.close_run();
                self.runs.push(Run {
                    first,
                    entries,
                    is_open: true,
                });
            }
        }
    }

    /// If a run has another term than `snapshot` at the snapshot's index, ends the run before that
    /// entry. The later entries of the open run are the current log, so they become a new run.
    fn drop_replaced(&mut self, snapshot: Position) {
        let has_index = |run: &&mut Run| (run.first..run.end()).contains(&snapshot.index);
        let Some(run) = self.runs.iter_mut().find(has_index) else {
            return;
        };
        let at = (snapshot.index - run.first) as usize;
        if run.entries[at].term != snapshot.term {
            let later = run.entries.drain(at..).skip(1).collect();
            if run.is_open {
                self.append(snapshot.index + 1, later);
            }
        }
    }

    /// Whether all entries after the recorded snapshot were found, with no record missing since.
    fn is_complete(&self) -> bool {
        let open = self.runs.last().filter(|run| run.is_open);
        let entries = open.and_then(|run| run.after(self.snapshot));
        self.snapshot.index + entries.unwrap_or_default().len() as u64 >= self.last
    }

    /// Finds the latest snapshot that can be read completely, and returns its last included term
    /// and index. Both are zero if there is no such snapshot.
    fn choose_snapshot(
        &mut self,
        dir: Arc<dyn Directory>,
        sizes: Sizes,
    ) -> Result<Position, StorageError> {
        let names = dir.names().map_err(unreadable(&dir.path("")))?;
        let stored = |name: &String| format::position(name, format::COMPLETE);
        let mut candidates: Vec<Position> = names.iter().filter_map(stored).collect();
        candidates.extend(Some(self.snapshot).filter(|named| named.index > 0));
        candidates.sort_by_key(|last| (last.index, last.term));
        candidates.dedup();
        let store = Snapshots::new(&Shared::new(dir, sizes, Clock::monotonic()));
        let mut chosen = None;
        for last in candidates.into_iter().rev() {
            // A crash can leave a newer snapshot than the recorded one. Unless other damage causes
            // a rewrite, opening the directory still needs the recorded one, so check that too.
            if chosen.is_some() && (last != self.snapshot || !self.damage.is_empty()) {
                continue;
            }
            let data = store.open(last).map_err(io::Error::other);
            let read = data.and_then(|mut data| io::copy(&mut data, &mut io::sink()));
            if read.is_ok() {
                chosen = chosen.or(Some(last));
            } else {
                self.last = self.last.max(last.index);
                self.damage.push(format::name(last, format::COMPLETE));
                // The snapshot's record may be lost too, but its name shows what it replaced.
                self.close_run();
                self.drop_replaced(last);
            }
        }
        Ok(chosen.unwrap_or_default())
    }

    /// Replaces all segments with one that holds `entries` and refers to `snapshot`. Other
    /// snapshots are deleted when the directory is next opened.
    fn rewrite(
        &self,
        dir: &dyn Directory,
        segments: &[u64],
        id: NodeId,
        snapshot: Position,
        entries: &[Entry],
    ) -> io::Result<()> {
        let (term, voted_for) = (self.term.max(snapshot.term), None);
        let hard_state = HardState { term, voted_for };
        let start = Change {
            hard_state,
            founders: self.founders.clone(),
            snapshot: Some(snapshot).filter(|last| last.index > 0),
            log: None,
        };
        // Each record is built only when it is written, so that the log is not in memory twice.
        let firsts = (snapshot.index + 1..).step_by(ENTRIES_PER_RECORD);
        let parts = entries.chunks(ENTRIES_PER_RECORD).zip(firsts);
        let changes = iter::once(start).chain(parts.map(|(part, first)| {
            let entries = part.to_vec().into();
            Change {
                hard_state,
                founders: None,
                snapshot: None,
                log: Some(Suffix { first, entries }),
            }
        }));
        for &first in segments {
            dir.remove(&segment::name(first))?;
        }
        // Empty `biglock.writes`, because its write numbers do not apply to the new log.
        dir.create(write_numbers::FILE)?;
        Segment::create(dir, &State::new(id), changes).map(drop)
    }
}
