//! A real follower with a manual clock, in a directory that can go wrong in several ways.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use biglock::disk_parts::{Directory, File, Sizes};
use biglock::{Clock, Config, DiskStorage, NodeId, Outside, StateMachine, Storage};
use biglock_doubles::cluster::{append, last};
use biglock_doubles::disk::FakeDisk;
use biglock_doubles::manual_time::{settle, tick};

use crate::scripted::{Scripted, open_fake};

/// What happens to a new snapshot.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fate {
    /// Its file cannot be created, although open files can still be written.
    ReadOnly,
    NoSpace,
    FailedFsync,
    /// A job deletes it as soon as it has its final name.
    Deleted,
    /// A job empties it at that moment.
    Emptied,
}

#[derive(Debug, Default)]
pub struct Snapshots {
    pub fate: Option<Fate>,
    /// How many snapshots the node has begun to save.
    pub attempts: usize,
    /// Whether a new log segment does not fit either.
    pub is_log_full: bool,
    fails_next_fsync: bool,
}

#[derive(Clone, Debug, Default)]
pub struct FaultyDirectory {
    pub disk: FakeDisk,
    snapshots: Arc<Mutex<Snapshots>>,
}

impl FaultyDirectory {
    pub fn snapshots(&self) -> MutexGuard<'_, Snapshots> {
        self.snapshots.lock().unwrap()
    }

    /// Opens the storage without its background thread.
    pub fn storage(&self) -> DiskStorage {
        let dir = Arc::new(self.clone());
        DiskStorage::open_in(dir, NodeId(1), Sizes::default(), Clock::manual()).unwrap()
    }

    /// Durably deletes the newest file with this prefix.
    pub fn delete(&self, prefix: &str) {
        let names = self.disk.names().unwrap().into_iter();
        let newest = names.filter(|name| name.starts_with(prefix)).max();
        self.disk.remove(&newest.unwrap()).unwrap();
        self.disk.sync().unwrap();
    }
}

impl Directory for FaultyDirectory {
    fn path(&self, name: &str) -> PathBuf {
        self.disk.path(name)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        self.disk.names()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.disk.open(name)
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        if name.starts_with("snapshot-") {
            let mut snapshots = self.snapshots();
            snapshots.attempts += 1;
            match snapshots.fate {
                Some(Fate::ReadOnly) => return Err(io::ErrorKind::ReadOnlyFilesystem.into()),
                Some(Fate::NoSpace) => return Err(io::ErrorKind::StorageFull.into()),
                _ => {}
            }
        }
        if name.starts_with("log") && self.snapshots().is_log_full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.disk.create(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)?;
        let mut snapshots = self.snapshots();
        match snapshots.fate.filter(|_| to.starts_with("snapshot-")) {
            Some(Fate::Deleted) => self.disk.remove(to)?,
            Some(Fate::Emptied) => self.disk.open(to)?.shorten(0)?,
            Some(Fate::FailedFsync) => snapshots.fails_next_fsync = true,
            _ => {}
        }
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync(&self) -> io::Result<()> {
        if std::mem::take(&mut self.snapshots().fails_next_fsync) {
            return Err(io::Error::other("the directory fsync has failed"));
        }
        self.disk.sync()
    }

    fn random(&self) -> io::Result<u64> {
        self.disk.random()
    }
}

/// Node 1, whose leader the test plays. It never campaigns.
pub struct Follower {
    pub scripted: Scripted,
    /// The term of each entry in the leader's log.
    pub log: Vec<u64>,
    pub term: u64,
    seconds: u64,
}

impl Follower {
    pub fn start(storage: impl Storage + 'static, state: impl StateMachine + 'static) -> Follower {
        let mut config = Config::new(1, 1..=3);
        config.heartbeat_interval = Duration::from_secs(1);
        config.election_timeout_min = Duration::from_secs(2000);
        config.election_timeout_max = Duration::from_secs(3000);
        Follower {
            scripted: Scripted::start(config, storage, state),
            log: Vec::new(),
            term: 1,
            seconds: 0,
        }
    }

    /// Gives the follower a snapshot of its first entry, and one more entry.
    pub fn used(mut self) -> Follower {
        self.write();
        self.scripted.node.snapshot().unwrap();
        self.write();
        self
    }

    /// Sends the follower one more entry, and the leader's commit index.
    pub fn send(&mut self, commit: u64) {
        let body = append(&self.log, &[self.term], commit);
        self.log.push(self.term);
        self.scripted.deliver(self.term, body);
    }

    /// Sends the follower one more entry, which is already committed.
    pub fn write(&mut self) {
        self.send(self.log.len() as u64 + 1);
    }

    /// Lets time pass. The follower checks its files once a second.
    pub fn pass_seconds(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.skip_seconds(1));
    }

    /// Advances the clock in one step, which causes only one check.
    pub fn skip_seconds(&mut self, seconds: u64) {
        self.seconds += seconds;
        tick(&self.scripted.node, 1000 * self.seconds);
    }

    /// Whether the node shows a loss. Fails if it has stopped.
    pub fn shows_loss(&self) -> bool {
        let node = &self.scripted.node;
        settle(node);
        let running = node.wait_for_applied(0, Duration::ZERO);
        running.expect("the node runs");
        let is_damaged = node.status().disk.damaged;
        assert_eq!(node.metrics().disk_damaged, u64::from(is_damaged));
        is_damaged
    }

    /// Checks for the all-clear, and that a power failure would lose nothing.
    pub fn assert_repaired(&mut self, directory: &FaultyDirectory) {
        self.pass_seconds(1);
        assert!(!self.shows_loss(), "no all-clear");
        self.assert_saved(directory);
    }

    /// Checks that a power failure would lose nothing.
    pub fn assert_saved(&self, directory: &FaultyDirectory) {
        let disk = FakeDisk::new(directory.disk.state().crashed(|_, _| false));
        assert!(disk.file("identity.biglock").is_some());
        let stored = open_fake(&disk).load(&Outside::caller()).unwrap();
        assert_eq!(stored.log.last(), last(&self.log));
    }
}
