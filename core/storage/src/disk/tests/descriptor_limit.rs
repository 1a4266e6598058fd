//! Files that cannot be opened, because of a limit on file descriptors or for lack of write access:
//! each error names that cause, and not the disk.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::*;

/// EMFILE and ENFILE, with a part of the remedy for each.
const LIMITS: [(i32, &str); 2] = [(24, "`ulimit -n`"), (23, "`fs.file-max`")];

/// A disk on which only `left` more operations get a file descriptor.
#[derive(Debug)]
struct Limited {
    disk: FakeDisk,
    left: AtomicUsize,
    code: i32,
}

impl Limited {
    fn new(disk: FakeDisk, left: usize, code: i32) -> Arc<Limited> {
        let left = left.into();
        Arc::new(Limited { disk, left, code })
    }

    fn storage(self: &Arc<Limited>) -> Result<DiskStorage, StorageError> {
        DiskStorage::open_in(self.clone(), NODE, Sizes::default(), Clock::manual())
    }

    fn with_descriptor(&self) -> io::Result<&FakeDisk> {
        let left = self.left.load(Relaxed).checked_sub(1);
        let left = left.ok_or(io::Error::from_raw_os_error(self.code))?;
        self.left.store(left, Relaxed);
        Ok(&self.disk)
    }
}

impl Directory for Limited {
    fn path(&self, name: &str) -> PathBuf {
        self.disk.path(name)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        self.with_descriptor()?.names()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.with_descriptor()?.open(name)
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.with_descriptor()?.create(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync(&self) -> io::Result<()> {
        self.with_descriptor()?.sync()
    }

    fn random(&self) -> io::Result<u64> {
        self.disk.random()
    }
}

/// Creates a storage, writes segments and snapshots, opens it again, and reads as for a follower.
fn use_all_files(dir: &Arc<Limited>) -> Result<(), StorageError> {
    let mut storage = dir.storage()?;
    storage.shared.sizes.long = SHORT.long;
    storage.identity(&outside())?;
    for batch in life() {
        storage.write(&outside(), batch)?;
    }
    drop(storage);
    let mut storage = dir.storage()?;
    storage.load(&outside())?;
    storage.identity(&outside())?;
    storage.log_reader().unwrap().entries(161, 163, 1000)?;
    let last = snapshot(4, 160, 0).last;
    storage.snapshots.open(last).map(drop)
}

#[test]
#[cfg_attr(not(unix), ignore = "needs a Unix")]
fn every_failure_names_the_limit_instead_of_the_disk() {
    for (code, remedy) in LIMITS {
        let attempt = |left| use_all_files(&Limited::new(FakeDisk::default(), left, code));
        let errors = Vec::from_iter((0..1000).map_while(|left| attempt(left).err()));
        assert!((20..1000).contains(&errors.len()), "{}", errors.len());
        for error in errors {
            let text = error.to_string();
            assert!(text.contains(remedy), "{text}");
            assert!(
                !text.contains("check") && !text.contains("new id"),
                "{text}"
            );
            // A node marks a failed read as a loss before it stops.
            assert_eq!(error.into_loss().reason(), "it ran out of file descriptors");
        }
    }
}

/// Here the data is really lost, so a higher limit and a restart are not enough.
#[test]
#[cfg_attr(not(unix), ignore = "needs a Unix")]
fn the_limit_does_not_hide_a_deleted_log() {
    let cause = io::Error::from_raw_os_error(LIMITS[0].0);
    let error = crate::disk::error::vanished_without_successor("log".as_ref(), &cause).into_loss();
    let text = error.to_string();
    assert!(text.contains(LIMITS[0].1), "{text}");
    assert!(text.contains("keep all remaining files"), "{text}");
    assert_eq!(error.reason(), "it cannot read its data");
}

#[test]
#[cfg_attr(not(unix), ignore = "needs a Unix")]
fn every_failed_write_names_the_missing_access_instead_of_the_disk() {
    // EPERM, EACCES and EROFS.
    for (code, remedy) in [(1, "`chown`"), (13, "`chown`"), (30, "mount")] {
        let attempt = |left| use_all_files(&Limited::new(FakeDisk::default(), left, code));
        let errors = (0..1000).map_while(|left| attempt(left).err());
        // Files are opened for writing even to read them, which a read-only file system refuses.
        let errors = errors.filter(|error| code == 30 || !error.problem().contains("can't read"));
        let errors = Vec::from_iter(errors.map(|error| error.to_string()));
        assert!(errors.len() > 10, "{errors:?}");
        for text in errors {
            assert!(text.contains(remedy), "{text}");
            assert!(
                !text.contains("space") && !text.contains("new id"),
                "{text}"
            );
        }
    }
}
