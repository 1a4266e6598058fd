//! Interleaves the storage calls of a node's threads in a pseudo-random order.
//!
//! [`Model`] tracks what a node would know, and each action does nothing unless a real node could
//! make that call next. The check therefore requires only what a node relies on.
//!
//! | thread | actions |
//! |---|---|
//! | disk | `append`, `change_term`, `record_snapshot` |
//! | snapshot | `begin_save`, `finish_save` |
//! | transfer | `begin_transfer`, `receive`, `check_files`, `read_log` |
//! | apply, transfer, or a backup | `begin_read`, `finish_read` |

use std::collections::BTreeMap;

use bytes::Bytes;
use fastrand::Rng;

use super::{Check, READS};
use crate::contract::paused::{PauseLimit, Paused};
use crate::contract::samples;
use crate::contract::snapshots::{self, OpenReader};
use crate::contract::violation::{Checked, failed, same, without_panic};
use crate::raft::{Batch, Entry, NodeId, Position, SnapshotHead, Term};

/// The number of actions for a storage with a snapshot store. Other storages need only a quarter.
const LENGTH: usize = 1200;

/// Snapshots end at multiples of this index, so that two of them often have the same position.
const STRIDE: u64 = 4;

/// The number of preceding calls that a violation lists.
const REPORTED: usize = 12;

pub(super) fn run(check: &mut Check<'_>) -> Checked {
    let length = LENGTH / if check.store.is_some() { 1 } else { 4 };
    let mut model = Model::new(check);
    let checked = without_panic(|| {
        (0..length).try_for_each(|_| model.act())?;
        model.restart()
    });
    let latest = &model.calls[model.calls.len().saturating_sub(REPORTED)..];
    checked.map_err(|mut why| {
        why.observed += &format!(
            "\nthe last calls, with each snapshot's index: {}",
            latest.join(", ")
        );
        why
    })
}

#[derive(Clone)]
struct Sample {
    head: SnapshotHead,
    data: Bytes,
    is_received: bool,
}

impl Sample {
    fn index(&self) -> u64 {
        self.head.last.index
    }
}

/// The latest snapshot transfer from a leader.
struct Transfer {
    term: Term,
    snapshot: Sample,
    /// The offset of the next chunk, or `None` if the node writes no further chunk.
    next: Option<usize>,
    /// The highest number of bytes that the store has had.
    received: usize,
}

struct Model<'a, 'b> {
    check: &'a mut Check<'b>,
    random: Rng,
    /// The cluster's log, which is never compacted. The node's log may end earlier.
    log: BTreeMap<u64, Entry>,
    /// The cluster's commit index.
    commit: u64,
    /// The index at which the node last began a snapshot of its own, since its restart.
    applied: u64,
    /// The first entry that the log reader must have.
    first_kept: u64,
    /// The index that was last passed to `discard_partial`, since the restart.
    discarded: u64,
    /// The running `save`, which returns the length unless the check makes it fail.
    saving: Option<(Sample, Paused<Option<u64>>)>,
    transfer: Option<Transfer>,
    /// The complete snapshots that wait for their batch, by index.
    unrecorded: BTreeMap<u64, Sample>,
    /// The length of the latest snapshot that was begun at each index.
    lengths: BTreeMap<u64, usize>,
    /// The data of all snapshots completed at each index. The store may have kept any of them.
    versions: BTreeMap<u64, Vec<Bytes>>,
    /// The snapshot before the current one.
    replaced: Option<(Position, Bytes)>,
    readers: Vec<OpenReader>,
    pause_limit: PauseLimit,
    /// A description of each call so far.
    calls: Vec<String>,
}

impl<'a, 'b> Model<'a, 'b> {
    fn new(check: &'a mut Check<'b>) -> Self {
        let log = &check.expected.log;
        Model {
            random: Rng::with_seed(1),
            log: log.iter().map(|(at, entry)| (at, entry.clone())).collect(),
            commit: log.before().index,
            applied: 0,
            first_kept: log.first(),
            discarded: 0,
            saving: None,
            transfer: None,
            unrecorded: BTreeMap::new(),
            lengths: BTreeMap::new(),
            versions: BTreeMap::new(),
            replaced: None,
            readers: Vec::new(),
            pause_limit: PauseLimit::new(),
            calls: Vec::new(),
            check,
        }
    }

    fn act(&mut self) -> Checked {
        if let Some((_, save)) = &self.saving {
            save.extend();
        }
        self.readers.iter().for_each(OpenReader::extend);
        match self.random.u8(..32) {
            0..2 => self.append(),
            2 => self.change_term(),
            3..7 => self.record_snapshot(),
            7..9 => self.begin_save(),
            9 => self.finish_save().and_then(|()| self.begin_save()),
            10..12 => self.finish_save(),
            12..15 => self.begin_transfer(),
            15..22 => self.receive(),
            22..24 => self.check_files(),
            24..26 => self.read_log(),
            26..29 => self.begin_read(),
            29..31 => self.finish_read(),
            _ => self.restart(),
        }
    }

    /// The last entry of the snapshot that the latest batch refers to.
    fn current(&self) -> Position {
        self.check.expected.log.before()
    }

    /// The lowest index for a snapshot that is newer than all complete ones.
    fn next_index(&self) -> u64 {
        let newest = self.unrecorded.keys().last().copied();
        (newest.unwrap_or(self.current().index) + 1).next_multiple_of(STRIDE)
    }

    /// The cluster's entries from `first` to `last`. The current leader creates any missing ones.
    fn entries(&mut self, first: u64, last: u64) -> Vec<Entry> {
        let term = self.check.term();
        let entry = |index| {
            let known = self.log.entry(index);
            known.or_insert_with(|| samples::entry(term, index)).clone()
        };
        (first..=last).map(entry).collect()
    }

    /// Commits the entries up to `index`, and returns a new encoding of their snapshot.
    fn sample(&mut self, index: u64, is_received: bool) -> Sample {
        self.entries(self.check.last() + 1, index);
        self.commit = self.commit.max(index);
        // Some snapshots exceed the usual buffers, or end exactly at the end of a block.
        // A second one of a position is usually shorter, to expose data that the first left behind.
        let length = match (self.random.u8(..8), self.lengths.get(&index)) {
            (0, _) if self.check.store.is_some() => 128 << 10,
            (2.., Some(earlier)) => 16 + earlier / 8,
            _ => self.random.usize(100..20_000),
        };
        self.lengths.insert(index, length);
        let term = self.log[&index].term;
        let mut head = samples::head(Position { term, index }, length);
        if index.is_multiple_of(3) {
            head.members = samples::initial_members();
        }
        Sample {
            head,
            data: samples::data(self.random.u64(..), length),
            is_received,
        }
    }

    /// Writes `batch`, and sometimes adds a new registry to it.
    fn write(&mut self, mut batch: Batch) -> Checked {
        let index = self.commit.min(self.check.last());
        if self.random.u8(..8) == 0
            && let Some(identity) = &mut self.check.identity
            && identity.registry.as_ref().is_none_or(|old| old.0 < index)
        {
            identity.registry = Some((index, samples::registry(index)));
            batch.registry = identity.registry.clone();
        }
        self.check.write(batch)
    }

    fn append(&mut self) -> Checked {
        let last = self.next_index() + self.random.u64(..STRIDE);
        self.append_up_to(last)
    }

    fn append_up_to(&mut self, last: u64) -> Checked {
        let first = self.check.last() + 1;
        if last < first {
            return Ok(());
        }
        self.calls.push(format!("write entries {first} to {last}"));
        let entries = self.entries(first, last);
        self.write(self.check.batch().with_log(first, entries))
    }

    /// Follows a new leader, which replaces the uncommitted entries.
    fn change_term(&mut self) -> Checked {
        self.calls.push("write a new term".into());
        let vote = self.random.bool().then_some(NodeId(2));
        self.write(self.check.next_term(vote))?;
        let first = self.commit + 1;
        if self.log.split_off(&first).is_empty() {
            return Ok(());
        }
        self.calls.push(format!("replace the entries from {first}"));
        let last = first + self.random.u64(..3);
        let entries = self.entries(first, last);
        self.write(self.check.batch().with_log(first, entries))
    }

    /// Writes the batch that makes a snapshot the current one. A newer snapshot may be complete by
    /// now, because other threads keep running while the batch waits for the disk.
    fn record_snapshot(&mut self) -> Checked {
        let Some(snapshot) = self.random.choice(self.unrecorded.values()).cloned() else {
            return Ok(());
        };
        let (index, last, previous) = (snapshot.index(), self.check.last(), self.current());
        self.calls
            .push(format!("write the batch of snapshot {index}"));
        self.unrecorded = self.unrecorded.split_off(&(index + 1));
        self.versions = self.versions.split_off(&(index + 1));
        self.replaced = Some((previous, self.check.data.clone()));
        let batch = self.check.batch();
        let mut batch = self.check.add_snapshot(batch, snapshot.head, snapshot.data);
        if self.random.u8(..4) > 0 && !snapshot.is_received && self.check.reader.is_some() {
            let needed = self.random.u64(previous.index..=index);
            batch.keep_from = Some(needed.max(self.first_kept));
        }
        self.first_kept = batch.keep_from.unwrap_or(index + 1);
        let (end, new) = (last.max(index), self.random.u64(..3));
        if new > 0 || last < index {
            batch = batch.with_log(end + 1, self.entries(end + 1, end + new));
        }
        self.write(batch)?;
        // The apply thread may restore the newest snapshot at any time.
        match (&self.check.store, self.unrecorded.values().last()) {
            (Some(store), Some(new)) => snapshots::check_data(&**store, new.head.last, &new.data),
            _ => Ok(()),
        }
    }

    fn begin_save(&mut self) -> Checked {
        if self.saving.is_some() || self.unrecorded.len() > 1 {
            return Ok(());
        }
        let index = self.next_index().max(self.applied);
        self.append_up_to(index)?;
        self.applied = index;
        let snapshot = self.sample(index, false);
        let Some(store) = self.check.store.clone() else {
            self.unrecorded.insert(index, snapshot);
            return Ok(());
        };
        // A node never saves and receives one position at the same time.
        self.end_transfer_if(|other| other == index);
        let fails = self.random.u8(..3) == 0;
        let kind = if fails { "a failing " } else { "" };
        self.calls.push(format!("begin {kind}`save` of {index}"));
        let Sample { head, data, .. } = snapshot.clone();
        let save = Paused::start(&self.pause_limit, move |pause| {
            snapshots::save_with_pause(&*store, head, &data, fails, pause)
        })?;
        self.saving = Some((snapshot, save));
        Ok(())
    }

    fn finish_save(&mut self) -> Checked {
        let Some((snapshot, save)) = self.saving.take() else {
            return Ok(());
        };
        let index = snapshot.index();
        self.calls.push(format!("end `save` of {index}"));
        let Some(length) = save.finish(&mut self.pause_limit)? else {
            return Ok(());
        };
        let written = snapshot.head.length;
        if let Some(kept) = self.read_back(snapshot)? {
            if length != kept.head.length {
                same(snapshots::SAVES, written, length)?;
            }
            self.unrecorded.insert(index, kept);
        }
        Ok(())
    }

    /// Opens a snapshot that was just completed, and returns the version that the store has kept.
    /// Returns `None` if a newer snapshot has become the current one in the meantime.
    fn read_back(&mut self, mut snapshot: Sample) -> Checked<Option<Sample>> {
        let store = self.check.store.as_deref().expect("it has the snapshot");
        if snapshot.head.last <= self.current() {
            drop(store.open(snapshot.head.last));
            return Ok(None);
        }
        let versions = self.versions.entry(snapshot.index()).or_default();
        versions.push(snapshot.data);
        snapshot.data = snapshots::kept_version(store, snapshot.head.last, versions)?;
        snapshot.head.length = snapshot.data.len() as u64;
        Ok(Some(snapshot))
    }

    fn begin_transfer(&mut self) -> Checked {
        let is_running = self.transfer.as_ref().is_some_and(|old| old.next.is_some());
        if self.unrecorded.len() > 1 || (is_running && self.random.bool()) {
            return Ok(());
        }
        let lowest = self.next_index().max(self.applied + STRIDE);
        let index = match &self.transfer {
            Some(old) if old.snapshot.index() >= lowest && self.random.u8(..4) > 0 => {
                old.snapshot.index()
            }
            _ => lowest + STRIDE * self.random.u64(..2),
        };
        // Within one term, each transfer is of a newer snapshot.
        if let Some(old) = &self.transfer
            && old.term == self.check.term()
            && index <= old.snapshot.index()
        {
            self.change_term()?;
        }
        let snapshot = self.sample(index, true);
        if self.check.store.is_none() {
            self.unrecorded.insert(index, snapshot);
            return Ok(());
        }
        self.transfer = Some(Transfer {
            term: self.check.term(),
            snapshot,
            next: Some(0),
            received: 0,
        });
        self.receive()
    }

    /// Writes the next chunk. A node also writes the chunks that it had queued before a new term or
    /// its own snapshot made them obsolete.
    fn receive(&mut self) -> Checked {
        let (Some(store), Some(transfer)) = (&self.check.store, &mut self.transfer) else {
            return Ok(());
        };
        let Some(first) = transfer.next else {
            return Ok(());
        };
        let (term, snapshot) = (transfer.term, transfer.snapshot.clone());
        let (index, length) = (snapshot.index(), snapshot.data.len());
        let end = length.min(first + self.random.usize(1..length + length / 8));
        transfer.next = (end < length).then_some(end);
        transfer.received = transfer.received.max(end);
        let call = if end < length { "receive" } else { "complete" };
        self.calls
            .push(format!("`{call}` of {index} from byte {first}"));
        snapshots::receive(
            &**store,
            (term, &snapshot.head),
            &snapshot.data[..end],
            first,
        )?;
        if end == length
            && let Some(kept) = self.read_back(snapshot)?
            && term == self.check.term()
            && self.applied < index
        {
            self.unrecorded.insert(index, kept);
        }
        Ok(())
    }

    fn end_transfer_if(&mut self, has_index: impl Fn(u64) -> bool) {
        if let Some(transfer) = &mut self.transfer
            && has_index(transfer.snapshot.index())
        {
            transfer.next = None;
        }
    }

    fn check_files(&mut self) -> Checked {
        let Some(store) = self.check.store.clone() else {
            return Ok(());
        };
        let covered = self.current().index;
        if self.discarded < covered {
            self.calls.push(format!("`discard_partial({covered})`"));
            self.discarded = covered;
            self.end_transfer_if(|index| index <= covered);
            store.discard_partial(covered);
        }
        snapshots::check_files(&*store)
    }

    fn read_log(&mut self) -> Checked {
        let Some(reader) = &self.check.reader else {
            return Ok(());
        };
        let end = self.commit.min(self.check.last());
        let first = self.random.u64(self.first_kept - 1..=end);
        let (last, bytes) = (self.random.u64(first..=end), self.random.usize(..400));
        self.calls
            .push(format!("`entries({first}, {last}, {bytes})`"));
        let read = reader.entries(first, last, bytes);
        // A compaction can overtake a read. The node then ignores the result.
        if first < self.first_kept {
            return Ok(());
        }
        let read = read.map_err(failed(READS))?;
        for (index, at) in (first..).zip(0..read.len().max(1)) {
            let expected = self.log.get(&index).filter(|_| index <= last);
            same(READS, (index, expected), (index, read.get(at)))?;
        }
        Ok(())
    }

    /// Opens the current snapshot, one that waits for its batch, or one that was just replaced.
    fn begin_read(&mut self) -> Checked {
        let Some(store) = self.check.store.clone().filter(|_| self.readers.len() < 2) else {
            return Ok(());
        };
        let other = match self.random.u8(..5) {
            0 => self.replaced.clone(),
            1 => (self.unrecorded.values().last()).map(|new| (new.head.last, new.data.clone())),
            _ => None,
        };
        let (last, data) = other.unwrap_or((self.current(), self.check.data.clone()));
        self.calls.push(format!("begin reading {}", last.index));
        let offset = self.random.usize(..data.len());
        let reader = OpenReader::start(&self.pause_limit, store, last, data, offset)?;
        self.readers.push(reader);
        Ok(())
    }

    fn finish_read(&mut self) -> Checked {
        let Some(which) = self.random.choice(0..self.readers.len()) else {
            return Ok(());
        };
        let reader = self.readers.remove(which);
        self.calls
            .push(format!("end reading {}", reader.last.index));
        reader.finish(self.current(), &mut self.pause_limit)
    }

    fn restart(&mut self) -> Checked {
        while !self.readers.is_empty() {
            self.finish_read()?;
        }
        self.finish_save()?;
        self.calls.push("restart".into());
        self.check.restart()?;
        self.unrecorded.clear();
        (self.applied, self.discarded, self.replaced) = (0, 0, None);
        self.first_kept = self.current().index + 1;
        if let Some(transfer) = &mut self.transfer {
            let (term, head) = (transfer.term, &transfer.snapshot.head);
            transfer.next = None;
            // A node resumes only a transfer from its current leader that goes beyond its log.
            if term == self.check.term() && self.check.last() < head.last.index {
                let partial = self.check.partial.as_ref().filter(|part| {
                    (part.term, part.head.last) == (term, head.last) && part.received < head.length
                });
                transfer.next = Some(snapshots::resume_at(
                    partial,
                    (term, head),
                    transfer.received,
                )?);
            }
        }
        Ok(())
    }
}
