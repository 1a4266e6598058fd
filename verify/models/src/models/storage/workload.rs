//! Drives a storage as a node would, and keeps track of its expected contents.

use std::sync::Arc;
use std::time::Duration;

use biglock::disk_parts::{DiskState, Sizes};
use biglock::lock::Monitor;
use biglock::raft::{ClusterId, PartialSnapshot, Registry};
use biglock::{
    Batch, Clock, DiskStorage, Entry, HardState, LogReader, Members, NodeId, Outside, Payload,
    Snapshot, SnapshotData, SnapshotHead, SnapshotStore, Storage, StorageError, Term, Time,
    WithSnapshotFiles,
};
use biglock_doubles::disk::State;

use super::dir::ModelDirectory;
use super::reference::{Reference, check_data, filler, head, snapshot};
use super::subject::{OtherLog, Subject};
use crate::world::{World, at};

pub const NODE: NodeId = NodeId(1);
pub const CHUNK: usize = 256;
/// The size in bytes of each snapshot that the workloads receive from a leader.
pub const RECEIVED: usize = 6 * CHUNK;

/// The storage configuration under test, mainly how its log segments are allocated.
#[derive(Clone, Copy, Debug)]
pub enum Layout {
    /// Small segments in preallocated files.
    Prepared,
    /// Preallocated files, each of which is used until it is full.
    Filled,
    /// Small segments, each in a newly created file.
    Created,
    /// No segments: the storage is a `WithSnapshotFiles` that wraps another log.
    OtherLog,
    /// For races, in which every further step multiplies the search. Only the first write after a
    /// snapshot starts a segment, and only a file larger than a segment is freed in steps.
    Raced {
        /// Whether the next segment is preallocated.
        spare: bool,
        /// Whether a snapshot must leave some disk space free.
        headroom: bool,
        /// Whether the storage is a `WithSnapshotFiles`.
        other_log: bool,
    },
}

impl Layout {
    pub fn sizes(self) -> Sizes {
        let mut sizes = Sizes::default();
        (sizes.long, sizes.shortest_spare) = match self {
            Layout::Prepared | Layout::OtherLog => (900, 4096),
            Layout::Filled | Layout::Raced { spare: true, .. } => (20_000, 4096),
            Layout::Created => (900, u64::MAX),
            Layout::Raced { .. } => (20_000, u64::MAX),
        };
        (sizes.long_after_snapshot, sizes.freed) = match self {
            Layout::Raced { .. } => (100, 4096),
            _ => (sizes.long / 8, 1500),
        };
        sizes.longest_spare = 4096;
        if !matches!(self, Layout::Raced { headroom: true, .. }) {
            sizes.headroom = 0;
        }
        sizes.stride = 400;
        sizes.chunk = CHUNK;
        sizes
    }

    pub fn has_other_log(self) -> bool {
        matches!(
            self,
            Layout::OtherLog
                | Layout::Raced {
                    other_log: true,
                    ..
                }
        )
    }
}

/// One operation of a workload. Any step is valid in any state of an open storage.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step {
    Vote,
    /// Writes a new `Registry`, which identifies the cluster and its members' data directories.
    Register,
    /// `Append(count, size)` appends `count` entries with commands of `size` bytes.
    Append(u64, usize),
    /// `Replace(old, new, size)` replaces the last `old` entries with `new` entries of a new term.
    Replace(u64, u64, usize),
    /// `Save(behind, length)` saves a snapshot file of `length` bytes, which covers all but the
    /// last `behind` entries.
    Save(u64, usize),
    /// `Compact(kept)` makes the saved snapshot current, and compacts the log. The last `kept`
    /// entries that the snapshot covers stay readable.
    Compact(u64),
    /// Makes the saved snapshot current, and restates the later entries, as the repair of lost
    /// files does.
    Restate,
    /// `Put(length)` writes one batch with a snapshot of `length` bytes and three entries. The
    /// snapshot ends beyond the current log, and the entries start at the snapshot's last index.
    Put(usize),
    /// Receives the given number of bytes of a leader's snapshot, which ends beyond the current
    /// log.
    Receive(usize),
    /// Receives the rest of the leader's snapshot, which then waits for a `Compact`.
    Complete,
    /// Receives the rest of the leader's snapshot, and makes it the current snapshot.
    Install,
    /// Gives up the snapshot that is being received.
    Abandon,
    /// Opens the latest snapshot and a reader of the log, and keeps them open.
    Hold,
    /// `Release(n)` drops the readers of the `n`th remaining `Hold` (counted from 0), if it exists.
    Release(usize),
    /// Makes a backup with hard links.
    Link,
    /// Runs the storage's pending background jobs, unless its own thread runs them.
    Jobs,
    /// Lets a minute pass.
    Idle,
    /// From now on, the disk has this many free bytes.
    Space(usize),
    /// Leaves a trace of a torn write behind the last record, so that `Reopen` starts a segment.
    Tear,
    /// Closes the storage.
    Stop,
    /// Closes the storage, and checks that it has deleted all obsolete files.
    Close,
    Reopen,
}

/// An open storage.
pub struct Open {
    pub storage: Subject,
    pub store: Arc<dyn SnapshotStore>,
    pub reader: Option<Arc<dyn LogReader>>,
}

impl Open {
    pub fn reader(&self) -> Arc<dyn LogReader> {
        self.reader.clone().expect("it has one")
    }
}

/// What [`Step::Hold`] has opened.
pub struct Held {
    pub expected: Snapshot,
    pub data: Box<dyn SnapshotData>,
    log: Option<Arc<dyn LogReader>>,
}

/// Runs workload steps on a storage in a fake directory, and tracks the expected contents.
pub struct Driver {
    pub dir: ModelDirectory,
    pub layout: Layout,
    pub expected: Reference,
    pub open: Option<Open>,
    /// The crash points that were recorded while `Controls::tape` was set. Each is a disk state,
    /// with the contents that the storage must recover from it.
    pub moments: Vec<(State, Arc<Reference>)>,
    /// The complete snapshot that the next `Compact` makes current.
    pub saved: Option<Snapshot>,
    /// The snapshot that was current before the current one.
    pub replaced: Option<Snapshot>,
    /// The snapshot that is being received, and how many bytes of it have arrived.
    pub transfer: Option<(Snapshot, usize)>,
    pub held: Vec<Held>,
    /// Whether a `DiskStorage` is opened with its background thread.
    pub has_thread: bool,
    /// The number of the oldest write that was still needed at the last compaction or restart. Log
    /// segments that end before this write must be deleted.
    needed: u64,
}

impl Driver {
    /// Creates a driver for a disk in `state`. The storage stays closed until `Step::Reopen`.
    pub fn new(world: &World, layout: Layout, state: State, expected: Reference) -> Driver {
        Driver {
            dir: ModelDirectory::new(world, state),
            layout,
            expected,
            open: None,
            moments: Vec::new(),
            saved: None,
            replaced: None,
            transfer: None,
            held: Vec::new(),
            has_thread: false,
            needed: 0,
        }
    }

    pub fn empty(world: &World, layout: Layout) -> Driver {
        Driver::new(world, layout, State::default(), Reference::default())
    }

    pub fn opened(&self) -> &Open {
        self.open.as_ref().expect("the storage is open")
    }

    pub fn storage(&mut self) -> &mut Subject {
        &mut self.open.as_mut().expect("the storage is open").storage
    }

    /// Runs steps that must succeed.
    pub fn run(&mut self, steps: &[Step]) {
        for step in steps {
            if let Err(error) = self.step(*step) {
                panic!("the storage fails on a sound disk ({step:?}): {error}");
            }
        }
    }

    pub fn step(&mut self, step: Step) -> Result<(), StorageError> {
        let log = &self.expected.stored.log;
        let (first, last) = (log.first(), log.last().index);
        match step {
            Step::Vote => self.write(self.batch(1), false)?,
            Step::Register => {
                let registry = Registry {
                    cluster: ClusterId(self.expected.writes),
                    folders: [(NODE, None)].into(),
                };
                let mut batch = self.batch(1);
                batch.registry = Some((last, registry));
                self.write(batch, false)?;
            }
            Step::Append(many, size) => self.write(self.entries(0, last + 1, many, size), false)?,
            Step::Replace(old, new, size) => {
                self.saved = None;
                let from = (last + 1).saturating_sub(old).max(first);
                self.write(self.entries(1, from, new, size), false)?;
            }
            Step::Save(behind, length) => {
                let index = last.saturating_sub(behind).max(first);
                if let Some((entry, _)) = self.expected.entries.get(&index) {
                    let new = snapshot(at(entry.term.0, index), length);
                    save(&*self.opened().store, &new)?;
                    self.saved = Some(new);
                }
            }
            Step::Compact(kept) => {
                if let Some(saved) = self.saved.take().filter(|saved| saved.last.index >= first) {
                    let covered = self.expected.entries.range(..=saved.last.index);
                    let mut batch = self.batch(0).with_snapshot(saved);
                    batch.keep_from = covered
                        .rev()
                        .take(kept as usize)
                        .map(|(index, _)| *index)
                        .min();
                    self.write(batch, true)?;
                }
            }
            Step::Restate => {
                if let Some(saved) = self.saved.take() {
                    let from = saved.last.index + 1;
                    let later = self.expected.entries.range(from..);
                    let entries = Vec::from_iter(later.map(|(_, (entry, _))| entry.clone()));
                    let mut batch = self.batch(0).with_snapshot(saved).with_log(from, entries);
                    batch.repairs_files = true;
                    self.write(batch, true)?;
                }
            }
            Step::Put(length) => {
                let batch = self.entries(1, last + 2, 3, 20);
                let new = snapshot(at(batch.hard_state.term.0, last + 2), length);
                self.write(batch.with_snapshot(new), false)?;
            }
            Step::Receive(bytes) => drop(self.receive(bytes)?),
            Step::Complete => {
                let whole = self.receive(RECEIVED)?;
                self.transfer = None;
                self.opened().store.complete(&head(&whole))?;
                self.saved = Some(whole);
            }
            Step::Install => {
                self.step(Step::Complete)?;
                self.step(Step::Compact(0))?;
            }
            Step::Abandon => self.transfer = None,
            Step::Hold => {
                if let Some(expected) = self.expected.stored.snapshot.clone() {
                    let data = self.opened().store.open(expected.last)?;
                    let log = self.storage().get().log_reader();
                    self.held.push(Held {
                        expected,
                        data,
                        log,
                    });
                }
            }
            Step::Release(place) => {
                drop((place < self.held.len()).then(|| self.held.remove(place)))
            }
            Step::Link => self.dir.link(),
            Step::Jobs => self.opened().storage.run_jobs(),
            Step::Idle => pass(
                &self.opened().storage.monitor(),
                "disk",
                Duration::from_secs(60),
            ),
            Step::Space(bytes) => self.dir.disk.limit(Some(bytes)),
            Step::Tear => self.dir.flip_bit(0, 30),
            Step::Stop => self.stop(),
            Step::Close => self.close(),
            Step::Reopen => self.reopen()?,
        }
        self.record();
        Ok(())
    }

    /// Creates a batch that increases the term by `terms`.
    fn batch(&self, terms: u64) -> Batch {
        let stored = &self.expected.stored;
        let term = Term(stored.hard_state.term.0 + terms);
        let voted_for = Some(NodeId(term.0 % 3)).filter(|id| id.0 > 0);
        let mut batch = Batch::new(HardState { term, voted_for });
        batch.founders = stored.founders.is_none().then(|| Members::voting([NODE]));
        batch
    }

    fn entries(&self, terms: u64, first: u64, many: u64, size: usize) -> Batch {
        let batch = self.batch(terms);
        let entry = |index| Entry {
            term: batch.hard_state.term,
            time: Time::from_nanos(index),
            payload: Payload::Command(filler(self.expected.writes << 32 | index, size).into()),
        };
        let entries: Vec<Entry> = (first..first + many).map(entry).collect();
        batch.with_log(first, entries)
    }

    /// Writes `batch`, and updates the expected contents. If `is_stored`, the batch's snapshot is
    /// already in a file, so only its length is passed to the storage.
    fn write(&mut self, mut batch: Batch, is_stored: bool) -> Result<(), StorageError> {
        self.record();
        self.expected.attempted = Some(batch.clone());
        let compacts = batch.snapshot.is_some();
        if let Some(snapshot) = batch.snapshot.as_mut().filter(|_| is_stored) {
            batch.snapshot_length = Some(std::mem::take(&mut snapshot.data).len() as u64);
        }
        let (outside, again) = (Outside::caller(), Batch::new(batch.hard_state));
        let storage = self.storage();
        storage.get().write(&outside, batch).inspect_err(|error| {
            assert!(
                storage
                    .disk()
                    .is_none_or(|storage| storage.write(&outside, again).is_err()),
                "a write succeeds after one has failed: {error}"
            );
        })?;
        self.record();
        if compacts {
            self.replaced.clone_from(&self.expected.stored.snapshot);
        }
        self.expected.acknowledge();
        if compacts {
            self.needed = self.expected.oldest_write();
        }
        Ok(())
    }

    fn receive(&mut self, bytes: usize) -> Result<Snapshot, StorageError> {
        let stored = &self.expected.stored;
        let (term, last) = (stored.hard_state.term.0, stored.log.last().index);
        let latest = self.transfer.take();
        let begun = latest.filter(|(begun, _)| begun.last.index > last);
        let (whole, from) = begun.unwrap_or_else(|| (snapshot(at(term, last + 20), RECEIVED), 0));
        let to = RECEIVED.min(from + bytes);
        receive(&*self.opened().store, &whole, from, to)?;
        self.transfer = Some((whole.clone(), to));
        Ok(whole)
    }

    /// Moves the recorded crash points to `moments`, with the contents that are expected now.
    pub fn record(&mut self) {
        if let Some(tape) = &mut self.dir.controls().tape {
            let expected = Arc::new(self.expected.clone());
            self.moments
                .extend(tape.drain(..).map(|state| (state, expected.clone())));
        }
    }

    fn stop(&mut self) {
        self.held.clear();
        self.open = None;
        self.dir.hand_over();
    }

    fn close(&mut self) {
        let was_open = self.open.is_some();
        self.stop();
        if was_open {
            self.check_freed();
        }
    }

    fn reopen(&mut self) -> Result<(), StorageError> {
        self.close();
        self.dir.controls().is_closed = false;
        let (dir, outside) = (Arc::new(self.dir.clone()), Outside::caller());
        let (sizes, clock) = (self.layout.sizes(), Clock::manual());
        let mut storage = if self.layout.has_other_log() {
            let mut log = OtherLog::open(&dir, self.expected.versions.clone())?;
            log.is_slow = matches!(self.layout, Layout::OtherLog);
            Subject::Files(WithSnapshotFiles::open_in(log, dir, sizes, clock)?.into())
        } else {
            Subject::Disk(DiskStorage::open_in(dir, NODE, sizes, clock)?.into())
        };
        if let Some(storage) = storage.disk().filter(|_| self.has_thread) {
            storage.start_thread()?;
        }
        let store = storage.get().snapshot_store().expect("it has one");
        let reader = storage
            .disk()
            .map(|storage| storage.log_reader().expect("it has one"));
        let mut found = storage.get().load(&outside)?;
        if let Some(snapshot) = &mut found.snapshot {
            let mut data = Vec::new();
            let read = store.open(snapshot.last)?.read_to_end(&mut data);
            let length = read.map_err(|error| StorageError::new(error.to_string()))?;
            assert_eq!(
                found.snapshot_length.take(),
                Some(length as u64),
                "the length of the snapshot is wrong"
            );
            snapshot.data = data.into();
        }
        let identity = storage.get().identity(&outside)?.expect("it has one");
        self.record();
        self.expected.check_loaded(&found, identity);
        assert!(
            storage
                .disk()
                .is_none_or(|storage| storage.is_new() == (self.expected.writes == 0)),
            "only a directory without writes is new"
        );
        self.needed = self.expected.oldest_write();
        self.saved = None;
        self.transfer = store.partial().map(|partial| {
            self.dir.world.reached("a transfer is resumed");
            assert!(
                partial.received < partial.head.length,
                "no chunk can complete a resumed transfer"
            );
            (
                snapshot(partial.head.last, RECEIVED),
                partial.received as usize,
            )
        });
        self.open = Some(Open {
            storage,
            store,
            reader,
        });
        let count = |suffix| self.dir.list("snapshot-", suffix).len();
        assert!(
            self.dir.controls().has_failed || count("") == usize::from(found.snapshot.is_some()),
            "a snapshot that the log does not name stays after a start: {:?}",
            self.dir
        );
        Ok(())
    }

    /// Checks that every open log reader and snapshot reader returns the expected data.
    pub fn check_readers(&mut self) {
        let logs = self.held.iter().flat_map(|held| &held.log);
        for reader in logs.chain(&self.opened().reader) {
            if let Err(error) = self.expected.read_all(&**reader) {
                panic!("the log reader misses an entry that must be kept: {error}");
            }
        }
        for Held { expected, data, .. } in &mut self.held {
            check_data(&mut **data, expected);
        }
    }

    /// Checks that a closed or idle storage has deleted all obsolete files. The check is skipped
    /// after an injected error, which may leave files behind.
    pub fn check_freed(&self) {
        if !self.dir.controls().has_failed {
            self.expected.check_retired(&self.dir, self.needed);
            let mut old = self.dir.list("", ".old");
            // An obsolete snapshot is not unlinked while a reader has it open, so that the storage
            // can still find it and reclaim its space if the disk fills up.
            for Held { expected, .. } in &self.held {
                let (index, term) = (expected.last.index, expected.last.term.0);
                old.retain(|name| *name != format!("snapshot-{index:012}-{term}.old"));
            }
            assert!(old.is_empty(), "old files are not freed: {old:?}");
        }
    }

    /// Checks that a power failure now would lose no acknowledged write. Returns a driver for the
    /// storage that has recovered from that failure, on a copy of the disk.
    pub fn check_durable(&self) -> Driver {
        let state = self.dir.disk.state().crashed(|_, _| false);
        let world = &self.dir.world;
        world.note("disk", "the power fails");
        let mut after = Driver::new(world, self.layout, state, self.expected.clone());
        after.run(&[Step::Reopen]);
        after
    }
}

pub fn save(store: &dyn SnapshotStore, new: &Snapshot) -> Result<(), StorageError> {
    let head = SnapshotHead {
        length: 0,
        ..head(new)
    };
    let length = store.save(&head, &mut |to| to.write_all(&new.data))?;
    assert_eq!(
        length,
        new.data.len() as u64,
        "the length of the snapshot is wrong"
    );
    Ok(())
}

pub fn receive(
    store: &dyn SnapshotStore,
    whole: &Snapshot,
    from: usize,
    to: usize,
) -> Result<(), StorageError> {
    let so_far = PartialSnapshot {
        term: Term(whole.last.term.0 + 1),
        head: head(whole),
        received: from as u64,
    };
    store.receive(&so_far, &whole.data[from..to])
}

/// Moves the clock of a storage.
pub fn pass(monitor: &Monitor<DiskState>, thread: &'static str, time: Duration) {
    monitor.tick(&mut Outside::claim(thread), monitor.clock().now() + time);
}
