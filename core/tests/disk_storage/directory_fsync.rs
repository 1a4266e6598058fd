//! A failed directory fsync can discard the pending renames of other threads. The models
//! `storage-races-*` race such a failure with each write.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::{fmt, io, thread};

use biglock::disk_parts::Sizes;
use biglock::{Batch, Clock, DiskStorage, Members, NodeId, Outside, SnapshotHead, Storage, Time};
use biglock_doubles::cluster::last;
use biglock_doubles::data_dir::{entry, snapshot, state, write};
use biglock_doubles::disk::{Directory, FakeDisk, File};

/// A directory that runs a hook just after its next rename.
#[derive(Default)]
struct Hooked {
    disk: FakeDisk,
    hook: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl fmt::Debug for Hooked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.disk.fmt(f)
    }
}

impl Directory for Hooked {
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
        self.disk.create(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)?;
        let hook = self.hook.lock().unwrap().take();
        if let Some(hook) = hook {
            let other = thread::Builder::new().name("snapshot".into());
            other.spawn(hook)?.join().unwrap();
        }
        Ok(())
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

fn append(index: u64) -> Batch {
    Batch::new(state(1, None)).with_log(index, vec![entry(1, &"x".repeat(600))])
}

/// A storage with an obsolete segment and a full one. Just after its next rename, another thread
/// saves a snapshot whose directory fsync fails.
fn disturbed() -> (DiskStorage, FakeDisk) {
    let (dir, mut sizes) = (Arc::new(Hooked::default()), Sizes::default());
    (sizes.long, sizes.long_after_snapshot) = (500, 500);
    let opened = DiskStorage::open_in(dir.clone(), NodeId(1), sizes, Clock::manual());
    let mut storage = opened.unwrap();
    write(&mut storage, &append(1));
    write(&mut storage, &append(2).with_snapshot(snapshot(1, 1, "a")));
    let (store, disk) = (storage.snapshot_store().unwrap(), dir.disk.clone());
    *dir.hook.lock().unwrap() = Some(Box::new(move || {
        let head = SnapshotHead {
            last: last(&[1, 1]),
            time: Time::ZERO,
            members: Members::voting([NodeId(1)]),
            length: 0,
        };
        // The first fsync is that of the file.
        disk.fail_after(Some(1));
        store.save(&head, &mut |_| Ok(())).unwrap_err();
        disk.fail_after(None);
    }));
    (storage, dir.disk.clone())
}

#[test]
fn a_discarded_rename_is_an_error() {
    let (outside, newer) = (Outside::caller(), snapshot(1, 9, "b"));
    let results = [
        disturbed().0.write(&outside, append(3)),
        disturbed()
            .0
            .write(&outside, append(10).with_snapshot(newer)),
        disturbed().0.identity(&outside).map(drop),
    ];
    for result in results {
        let error = result.unwrap_err().to_string();
        assert!(error.contains("a concurrent directory fsync"), "{error}");
    }
}

/// Freeing truncates the file, which a power failure would bring back under its former name.
#[test]
fn an_obsolete_file_is_not_freed_after_a_discarded_rename() {
    let (storage, disk) = disturbed();
    storage.run_jobs();
    assert!(disk.file("log-000000000001.old").is_some());
}
