//! The real [`DiskStorage`] on an in-memory file system that loses what was not fsynced.
//!
//! Each storage call runs to completion within one event, so races between the storage's threads
//! are left to the loom models. A crash can still hit any file operation: the simulator finishes
//! the calls in progress while recording the directory's intermediate states, and then rolls the
//! directory back to one of those states.

mod damage;
mod salvage;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use biglock::disk_parts::Sizes;
use biglock::node::load_storage;
use biglock::raft::Settings;
use biglock::{
    Batch, Clock, DiskStorage, Entry, NodeId, Outside, Position, StartError, Storage, StorageError,
    Stored, Term,
};
use biglock_doubles::disk::{FakeDisk, State};
use fastrand::Rng;

/// A kind of disk operation during which a test can make a node crash. Most of these operations are
/// too brief for a randomly timed crash to hit them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CrashPoint {
    AnyWrite,
    /// A log write that overwrites entries.
    Truncation,
    /// A log write that refers to a new snapshot.
    SnapshotRecord,
    /// A log write that also updates the identity file.
    Registry,
    OwnSnapshot,
    ReceivedChunk,
    BackgroundJobs,
}

/// A data directory, and its storage while a node runs.
#[derive(Debug)]
pub(super) struct RealDisk {
    pub(super) dir: FakeDisk,
    sizes: Sizes,
    random: Rng,
    storage: Option<DiskStorage>,
    /// How long the storage's background jobs wait before they run.
    pub(super) job_delay: Range<Duration>,
    /// If set, the node will crash during one of its next operations of this kind.
    pub(super) crash_point: Option<CrashPoint>,
    /// Whether the test has ever corrupted a file here and left the repair to the node.
    pub(super) has_had_damage: bool,
    /// The contents that the storage would have if its latest write took effect, whether or not
    /// that write was acknowledged.
    attempted: Stored,
    /// Whether the power has failed since the last successful start.
    has_lost_power: bool,
    /// Every entry that was ever written, with the term of the entry before it. By Raft's log
    /// matching property, this describes all logs that the node has held.
    held: BTreeMap<Position, (Term, Entry)>,
}

impl RealDisk {
    /// Creates an empty data directory. The storage gets random size thresholds that are small
    /// enough for a short run to rotate, preallocate and delete files.
    pub(super) fn new(mut random: Rng) -> RealDisk {
        let mut choose = |values: [u64; 3]| values[random.usize(..values.len())];
        let mut sizes = Sizes::default();
        sizes.long = choose([400, 2000, 10_000]);
        sizes.long_after_snapshot = choose([0, sizes.long / 2, sizes.long]);
        (sizes.shortest_spare, sizes.longest_spare) = (choose([0, 0, u64::MAX]), sizes.long);
        (sizes.freed, sizes.headroom) = (choose([600, 2000, 8000]), choose([0, 200, 1000]));
        sizes.stride = choose([1, 300, 2000]);
        sizes.chunk = choose([64, 200, 1000]) as usize;
        let job_delay = Duration::ZERO..Duration::from_millis(choose([2, 100, 3000]));
        RealDisk {
            dir: FakeDisk::with_seed(random.u64(..)),
            sizes,
            random,
            storage: None,
            job_delay,
            crash_point: None,
            has_had_damage: false,
            attempted: Stored::default(),
            has_lost_power: false,
            held: BTreeMap::new(),
        }
    }

    pub(super) fn storage(&mut self) -> &mut DiskStorage {
        self.storage.as_mut().expect("the storage is open")
    }

    /// Opens the directory. The storage's clock stands still, which disables its throttling.
    pub(super) fn open(&mut self, id: NodeId) -> Result<&mut DiskStorage, StorageError> {
        self.close();
        let dir = Arc::new(self.dir.clone());
        let storage = DiskStorage::open_in(dir, id, self.sizes, Clock::manual())?;
        Ok(self.storage.insert(storage))
    }

    pub(super) fn close(&mut self) {
        self.storage = None;
    }

    /// Opens and loads the directory as a starting node does.
    pub(super) fn load(&mut self, settings: &Settings) -> Result<Stored, StartError> {
        let storage = self.open(settings.id)?;
        let store = storage.snapshot_store();
        load_storage(&outside(), settings, storage, store.as_deref())
    }

    /// Checks the data that was `loaded` at startup. It must contain everything that the storage
    /// had `acknowledged`, and either all or nothing of an interrupted write.
    pub(super) fn check_loaded(&mut self, id: NodeId, acknowledged: &Stored, loaded: &Stored) {
        assert!(
            self.is_intact(acknowledged, loaded),
            "the storage of {id} loads other data than it has acknowledged: {}, not {}",
            summary(loaded),
            summary(acknowledged)
        );
        assert!(
            acknowledged.founders.is_none() || acknowledged.founders == loaded.founders,
            "the storage of {id} loses the initial members"
        );
        if let Some((before, now)) = acknowledged.identity.as_ref().zip(loaded.identity.as_ref()) {
            let [old, new] = [before, now].map(|it| it.registry.as_ref().map_or(0, |(at, _)| *at));
            assert!(
                before.folder == now.folder && old <= new,
                "the storage of {id} loses its identity: it loads {now:?}, not {before:?}"
            );
            // The loaded registry may be newer than the last acknowledged registry in only two
            // cases: it comes from the snapshot, or it comes from an interrupted write whose log
            // record survived too.
            assert!(
                new <= old.max(loaded.log.before().index) || has_same_log(loaded, &self.attempted),
                "the storage of {id} has the registry of a write without its record"
            );
        }
        self.has_lost_power = false;
        self.record(loaded.clone());
    }

    fn is_intact(&self, acknowledged: &Stored, loaded: &Stored) -> bool {
        has_same_log(loaded, acknowledged) || has_same_log(loaded, &self.attempted)
    }

    /// Records the contents of a directory that was just loaded or filled.
    fn record(&mut self, stored: Stored) {
        self.attempted = stored;
        self.record_entries(0);
    }

    pub(super) fn write(&mut self, batch: &Batch) -> Result<(), StorageError> {
        self.attempted.apply(batch.clone());
        if let Some(suffix) = &batch.log {
            self.record_entries(suffix.first);
        }
        self.storage().write(&outside(), batch.clone())
    }

    fn record_entries(&mut self, first: u64) {
        let log = &self.attempted.log;
        for (index, entry) in log.iter_from(first.max(log.first())) {
            let (term, previous) = (entry.term, log.term_at(index - 1).unwrap_or_default());
            self.held
                .insert(Position { term, index }, (previous, entry.clone()));
        }
    }

    /// If `fail` is true, up to five more fsyncs succeed and all later ones fail. If it is false,
    /// fsyncs work again.
    pub(super) fn let_fsyncs_fail(&mut self, fail: bool) {
        self.dir
            .fail_after(fail.then(|| self.random.usize(..8).saturating_sub(2)));
    }

    /// Simulates a crash that leaves the directory in one of `states`, chosen at random. With
    /// `loses_power`, a random part of the data that was not fsynced is lost too.
    pub(super) fn crash(&mut self, mut states: Vec<State>, loses_power: bool) {
        let mut state = states.swap_remove(self.random.usize(..states.len()));
        if loses_power {
            let (seed, kept_quarters) = (self.random.u64(..), self.random.u8(..4));
            state = state.crashed(|change, sector| {
                let part = (change as u64) << 32 | sector as u64;
                Rng::with_seed(seed ^ part).u8(..4) < kept_quarters
            });
            self.has_lost_power = true;
        }
        self.dir = self.dir.after_exit(state);
        self.close();
    }
}

fn outside() -> Outside {
    Outside::claim("simulator")
}

/// Compares the term, the vote, the snapshot's metadata and the entries.
fn has_same_log(one: &Stored, other: &Stored) -> bool {
    (one.hard_state, &one.snapshot) == (other.hard_state, &other.snapshot)
        && one.log.iter().eq(other.log.iter())
}

fn summary(stored: &Stored) -> String {
    let (before, last) = (stored.log.before(), stored.log.last());
    format!(
        "{:?} and the log from {before:?} to {last:?}",
        stored.hard_state
    )
}
