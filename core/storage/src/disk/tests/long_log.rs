//! The check for lost files spreads the segments of a long log over several calls.

use std::io;
use std::path::PathBuf;
use std::sync::Mutex;

use super::super::{identity, lost_files};
use super::*;

/// How many older segments one check may look at.
const LIMIT: usize = 16;

/// Records which files are opened, and can fail for one of them.
#[derive(Debug, Default)]
struct Watched {
    disk: FakeDisk,
    opened: Mutex<Vec<String>>,
    unreadable: Mutex<Option<String>>,
}

impl Directory for Watched {
    fn path(&self, name: &str) -> PathBuf {
        self.disk.path(name)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        self.disk.names()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.opened.lock().unwrap().push(name.into());
        if self.unreadable.lock().unwrap().as_deref() == Some(name) {
            return Err(io::Error::other("the mount does not answer"));
        }
        self.disk.open(name)
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.disk.create(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.sync()
    }

    fn random(&self) -> io::Result<u64> {
        self.disk.random()
    }
}

/// A storage with one segment for each entry.
struct LongLog {
    dir: Arc<Watched>,
    storage: DiskStorage,
    entries: u64,
}

impl LongLog {
    fn new(older_segments: usize) -> LongLog {
        let dir = Arc::new(Watched::default());
        let opened = DiskStorage::open_in(dir.clone(), NODE, Sizes::default(), Clock::manual());
        let mut storage = opened.unwrap();
        storage.shared.sizes.long = 0;
        storage.identity(&outside()).unwrap();
        let mut log = LongLog {
            dir,
            storage,
            entries: 0,
        };
        (0..=older_segments).for_each(|_| log.append());
        assert_eq!(log.storage.segments.len(), older_segments + 1);
        log
    }

    fn append(&mut self) {
        self.entries += 1;
        let batch = vote(1).with_log(self.entries, entries(1, 1, 10));
        self.storage.write(&outside(), batch).unwrap();
    }

    fn segment(&self, at: usize) -> String {
        segment::name(self.storage.segments[at])
    }

    /// Runs one check, which must be short.
    fn warns(&self) -> bool {
        self.dir.opened.lock().unwrap().clear();
        let lost = lost_files::check(&self.storage.shared, lost_files::Scope::Sample).unwrap();
        // The active segment, the snapshot and the identity come on top.
        assert!(self.dir.opened.lock().unwrap().len() <= LIMIT + 3);
        lost.is_some()
    }

    /// Takes the identity away for one check.
    fn lose_identity_briefly(&self) {
        self.dir.rename(identity::FILE, "away").unwrap();
        assert!(self.warns());
        self.dir.rename("away", identity::FILE).unwrap();
    }
}

const LENGTHS: [usize; 5] = [1, LIMIT, LIMIT + 1, 2 * LIMIT, 3 * LIMIT + 2];

#[test]
fn any_lost_segment_is_found_within_one_round() {
    for older in LENGTHS {
        for (lost, earlier_checks) in (0..=older).zip((0..4).cycle()) {
            let log = LongLog::new(older);
            assert!(!(0..earlier_checks).any(|_| log.warns()));
            log.dir.remove(&log.segment(lost)).unwrap();
            let checks = if lost == older {
                1
            } else {
                older.div_ceil(LIMIT)
            };
            assert!((0..checks).any(|_| log.warns()), "{older}, {lost}");
        }
    }
}

#[test]
fn the_all_clear_takes_one_round_even_while_the_log_grows() {
    for older in LENGTHS {
        for rotations_per_check in [0, 1, 3] {
            let mut log = LongLog::new(older);
            (0..4).for_each(|_| assert!(!log.warns()));
            log.lose_identity_briefly();
            let warnings = (0..20).take_while(|_| {
                let warns = log.warns();
                (0..rotations_per_check).for_each(|_| log.append());
                warns
            });
            let (checks, round) = (warnings.count() + 1, older.div_ceil(LIMIT));
            let allowed = if rotations_per_check == 0 {
                round
            } else {
                3 * round
            };
            assert!((round..=allowed).contains(&checks), "{older}: {checks}");
        }
    }
}

#[test]
fn no_all_clear_overlooks_a_lost_or_unreadable_segment() {
    for older in LENGTHS {
        for (harmed, is_deleted) in (0..older).flat_map(|at| [(at, false), (at, true)]) {
            let mut log = LongLog::new(older);
            // The earlier checks have found every segment.
            log.lose_identity_briefly();
            assert!(!(0..4).all(|_| log.warns()));
            if is_deleted {
                log.dir.remove(&log.segment(harmed)).unwrap();
            } else {
                *log.dir.unreadable.lock().unwrap() = Some(log.segment(harmed));
            }
            log.lose_identity_briefly();
            assert!((0..8).all(|_| log.warns()), "{older}, {harmed}");

            let batch = vote(1).with_snapshot(snapshot(1, log.entries, 10));
            log.storage.write(&outside(), batch).unwrap();
            assert!(!log.warns(), "{older}, {harmed}");
        }
    }
}
