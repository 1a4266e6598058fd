//! Whatever a storage has loaded survives a power failure, even if the previous process never
//! finished writing it, or the files are a fresh copy.

// A verbatim copy of the example's code.
mod manual;

use std::sync::Arc;

use biglock::disk_parts::Sizes;
use biglock::raft::{ClusterId, Marks, Registry};
use biglock::{
    Batch, Clock, DiskStorage, NodeId, Outside, Storage, StorageError, Stored, WithSnapshotFiles,
};
use biglock_doubles::data_dir::{log_and_snapshot, state};
use biglock_doubles::disk::{Directory, FakeDisk, State};

type Opened<S> = Result<S, StorageError>;

/// The parts of `std::fs` that the manual's storage uses, on a fake disk.
mod fs {
    use std::cell::RefCell;
    use std::io::{self, Read, Write};
    use std::path::Path;

    use biglock_doubles::disk::{self, Directory, FakeDisk};

    thread_local!(pub(super) static DISK: RefCell<FakeDisk> = RefCell::default());

    fn name(path: &impl AsRef<Path>) -> &str {
        path.as_ref().to_str().unwrap()
    }

    pub(super) fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        File::open(path)?.0.unwrap().read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    pub(super) fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
        DISK.with_borrow(|disk| disk.rename(name(&from), name(&to)))
    }

    pub(super) fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
        DISK.with_borrow(|disk| disk.remove(name(&path)))
    }

    /// Creates a new file, which must be private.
    pub(super) struct Options {
        mode: u32,
    }

    impl Options {
        #[cfg(unix)]
        pub(super) fn mode(&mut self, mode: u32) {
            self.mode = mode;
        }

        pub(super) fn write(&mut self, _: bool) -> &mut Options {
            self
        }

        pub(super) fn create_new(&mut self, _: bool) -> &mut Options {
            self
        }

        pub(super) fn open(&self, path: impl AsRef<Path>) -> io::Result<File> {
            assert_eq!(self.mode, 0o600, "other users can read the file");
            DISK.with_borrow(|disk| Ok(File(Some(disk.create(name(&path))?))))
        }
    }

    /// An open file, or `None` for the directory, whose path is empty.
    pub(super) struct File(Option<Box<dyn disk::File>>);

    impl File {
        pub(super) fn options() -> Options {
            Options { mode: 0o666 }
        }

        pub(super) fn open(path: impl AsRef<Path>) -> io::Result<File> {
            match name(&path) {
                "" => Ok(File(None)),
                name => DISK.with_borrow(|disk| Ok(File(Some(disk.open(name)?)))),
            }
        }

        pub(super) fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
            self.0.as_mut().unwrap().write_all(bytes)
        }

        pub(super) fn sync_all(&mut self) -> io::Result<()> {
            match &mut self.0 {
                Some(file) => file.sync(),
                None => DISK.with_borrow(FakeDisk::sync),
            }
        }
    }
}

fn disk_storage(disk: &FakeDisk) -> Opened<DiskStorage> {
    // Each write starts a segment, so that there are older ones.
    let (dir, mut sizes) = (Arc::new(disk.clone()), Sizes::default());
    (sizes.long, sizes.long_after_snapshot) = (0, 0);
    DiskStorage::open_in(dir, NodeId(1), sizes, Clock::manual())
}

fn load(storage: &mut impl Storage) -> Result<Stored, StorageError> {
    let outside = Outside::claim("test");
    let stored = storage.load(&outside)?;
    Ok(stored.with_identity(storage.identity(&outside)?))
}

/// Starts with an empty storage, and writes entries, a snapshot and a registry.
fn fill(mut storage: impl Storage) -> Result<(), StorageError> {
    let mut last = Batch::new(state(9, None));
    last.registry = load(&mut storage)?.identity.map(|identity| {
        let (cluster, folders) = (ClusterId(7), [(NodeId(1), Some(identity.folder))].into());
        (3, Registry { cluster, folders })
    });
    last.marks = Some(Box::new(Marks {
        heard: 5,
        ..Marks::default()
    }));
    let mut batches = log_and_snapshot().into_iter().chain([last]);
    batches.try_for_each(|batch| storage.write(&Outside::claim("test"), batch))
}

/// Ends a process at each of its fsyncs, either by killing it or by failing the fsync. Then
/// restarts the process, and cuts the power. Does the same with a copy that was never fsynced.
fn check<S: Storage>(open: impl Fn(&FakeDisk) -> Opened<S>) {
    let restart = |left: State, cause: &str| {
        let disk = FakeDisk::new(left);
        let loaded = load(&mut open(&disk).unwrap()).unwrap();
        let state = disk.state();
        // The disk keeps one of the pending changes or, in the last round, none.
        for kept in 0..=state.pending() {
            let disk = FakeDisk::new(state.crashed(|change, _| change == kept));
            let found = load(&mut open(&disk).unwrap()).unwrap();
            assert_eq!(found, loaded, "{cause}");
            assert_eq!(found.marks(), loaded.marks(), "{cause}");
        }
    };
    let disk = FakeDisk::default();
    disk.take_tape();
    open(&disk).and_then(fill).unwrap();
    let tape = disk.take_tape();
    assert!(!tape.is_empty());
    let copy = FakeDisk::default();
    for name in disk.names().unwrap() {
        let mut file = copy.create(&name).unwrap();
        file.write_all(&disk.content(&name)).unwrap();
    }
    restart(copy.state(), "a copy");
    for (number, killed) in tape.into_iter().enumerate() {
        restart(killed, &format!("killed before fsync {number}"));
        let disk = FakeDisk::default();
        disk.fail_after(Some(number));
        let _ = open(&disk).and_then(fill);
        restart(disk.state(), &format!("fsync {number} failed"));
    }
}

#[test]
fn the_example_is_the_tested_storage() {
    let read = |path| {
        let path = format!("{}/{path}", env!("CARGO_MANIFEST_DIR"));
        std::fs::read_to_string(path).unwrap()
    };
    let copy = read("tests/disk_storage/contract/durable_load/manual.rs");
    let code = &copy[copy.find("struct OneFile").unwrap()..];
    assert!(read("examples/one_file_storage.rs").contains(code));
}

#[test]
#[cfg_attr(not(unix), ignore = "needs a Unix")]
fn the_storage_of_the_manual_keeps_what_it_has_loaded() {
    check(manual::open);
}

#[test]
#[cfg_attr(not(unix), ignore = "needs a Unix")]
fn the_storage_of_the_manual_refuses_a_missing_file() {
    let disk = FakeDisk::default();
    let mut storage = manual::open(&disk).unwrap();
    disk.remove("state").unwrap();
    let why = load(&mut storage).unwrap_err().to_string();
    assert!(why.contains("it is missing"), "{why}");
}

#[test]
#[cfg_attr(not(unix), ignore = "needs a Unix")]
fn snapshot_files_keep_what_they_have_loaded() {
    check(|disk| {
        let (log, files) = (manual::open(disk)?, Arc::new(disk.clone()));
        WithSnapshotFiles::open_in(log, files, Sizes::default(), Clock::manual())
    });
}

#[test]
fn a_disk_storage_keeps_what_it_has_loaded() {
    check(disk_storage);
}

#[test]
fn a_disk_storage_loads_on_a_full_disk() {
    let disk = FakeDisk::default();
    disk_storage(&disk).and_then(fill).unwrap();
    let start = || {
        let loaded = load(&mut disk_storage(&disk).unwrap()).unwrap();
        (loaded, disk.names().unwrap())
    };
    let before = start();
    disk.limit(Some(0));
    assert_eq!(start(), before);
    // This leftover of a failed update makes the start try to rewrite the identity.
    disk.put("identity.new", b"");
    assert_eq!(start().0, before.0);
}
