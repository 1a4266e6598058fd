//! Wraps the fake disk for the storage models, so that each file operation is checked, can be made
//! to fail, and can be interleaved by loom.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use biglock_doubles::disk::{FakeDisk, State};
use loom::thread::{self, ThreadId};

use super::{File, Folder};
use crate::world::World;
use crate::{checker, places};

pub const WRITES: &str = "biglock.writes";
pub const IDENTITY: &str = "identity.biglock";

/// A resource that a file operation accesses. Loom tries both orders of two operations only if they
/// share a resource; otherwise their order makes no difference.
///
/// Two operations need no resource. One is a successful fsync, because other threads cannot see its
/// effect. The other is reading a file's length, because the model treats that read as part of the
/// thread's previous operation.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum Object<Name> {
    Name(Name),
    Content(usize),
    /// The set of complete snapshot files. Listing the directory accesses only this resource,
    /// because threads do not race on the other names in a listing.
    Snapshots,
    /// The renames of new files that still await a directory fsync. This resource is used only when
    /// the model makes directory fsyncs fail.
    Renames,
}

/// The resources that an operation accesses when it creates, renames or removes these file names.
fn naming<'a>(names: &[&'a str]) -> Vec<Object<&'a str>> {
    let is_snapshot = |name: &&str| name.starts_with("snapshot-") && name.ends_with(".biglock");
    let mut objects: Vec<_> = names.iter().copied().map(Object::Name).collect();
    objects.extend(names.iter().any(is_snapshot).then_some(Object::Snapshots));
    objects.sort();
    objects
}

type Event = Box<dyn FnOnce() + Send>;

/// Lets a model inject faults into the directory, and observe its file operations.
#[derive(Default)]
pub struct Controls {
    /// The number of operations so far.
    pub operations: usize,
    /// If set, the operation with this number (counted from 1) fails.
    pub fails_at: Option<usize>,
    /// Whether directory fsyncs fail, except on `spared_thread`.
    pub fails_directory_syncs: bool,
    pub spared_thread: Option<ThreadId>,
    pub has_failed: bool,
    pub is_closed: bool,
    /// If set, records the disk's state before each change. These states are the crash points.
    pub tape: Option<Vec<State>>,
    /// If set, each file operation first locks a loom mutex for each resource that it accesses.
    /// This makes loom try every order of conflicting operations.
    pub mutexes: Option<BTreeMap<Object<String>, Arc<checker::Mutex<()>>>>,
    /// If set, only the file names with this prefix have a mutex. Any other file operation counts
    /// as part of its thread's previous step.
    pub racing_names: Option<&'static str>,
    /// If set, a directory fsync accesses this name, so that another thread can see the file
    /// between its rename and that fsync.
    pub synced_name: Option<&'static str>,
    /// Runs during the next fsync of the file with this name.
    pub during_sync: Option<(&'static str, Event)>,
    /// The files to which a backup has hard links.
    linked: BTreeSet<usize>,
    /// The first 16 bytes of each log segment created so far. These bytes include the segment's
    /// random checksum salt, and are kept to check that no two segments share a salt.
    seals: BTreeSet<Vec<u8>>,
}

#[derive(Clone)]
pub struct ModelFolder {
    pub disk: FakeDisk,
    pub world: World,
    controls: Arc<Mutex<Controls>>,
}

impl ModelFolder {
    pub fn new(world: &World, state: State) -> ModelFolder {
        ModelFolder {
            disk: FakeDisk::new(state),
            world: world.clone(),
            controls: Arc::default(),
        }
    }

    pub fn controls(&self) -> MutexGuard<'_, Controls> {
        self.controls.lock().unwrap()
    }

    /// The sorted names of the files that start with `prefix` and end with `suffix`.
    pub fn list(&self, prefix: &str, suffix: &str) -> Vec<String> {
        let mut names = self.disk.names().unwrap();
        names.retain(|name| name.starts_with(prefix) && name.ends_with(suffix));
        names
    }

    /// Makes a backup that consists of hard links.
    pub fn link(&self) {
        let names = self.list("", ".biglock");
        self.controls()
            .linked
            .extend(names.iter().filter_map(|name| self.disk.file(name)));
    }

    fn mutex(&self, object: &Object<&str>) -> Option<Arc<checker::Mutex<()>>> {
        let mut controls = self.controls();
        if let Some(prefix) = controls.racing_names
            && !matches!(object, Object::Name(name) if name.starts_with(prefix))
        {
            return None;
        }
        let mutexes = controls.mutexes.as_mut()?;
        let key = match *object {
            Object::Snapshots => Object::Snapshots,
            Object::Renames => Object::Renames,
            Object::Name(name) => Object::Name(name.into()),
            Object::Content(file) => Object::Content(file),
        };
        Some(mutexes.entry(key).or_default().clone())
    }

    fn access(&self, objects: &[Object<&str>]) -> io::Result<()> {
        places::assert_unlocked("uses a file");
        let mutexes: Vec<_> = objects
            .iter()
            .filter_map(|object| self.mutex(object))
            .collect();
        // The mutexes can be released immediately, because loom does not switch threads between
        // here and the file operation.
        drop(mutexes.iter().map(|mutex| mutex.lock()).collect::<Vec<_>>());
        let mut controls = self.controls();
        controls.operations += 1;
        if controls.fails_at == Some(controls.operations) {
            controls.has_failed = true;
            return Err(io::Error::other("the disk fails"));
        }
        Ok(())
    }

    fn change(&self, objects: &[Object<&str>]) -> io::Result<()> {
        self.access(objects)?;
        let mut controls = self.controls();
        assert!(
            !controls.is_closed,
            "the folder is changed after the storage was closed"
        );
        if let Some(tape) = &mut controls.tape {
            tape.push(self.disk.state());
        }
        Ok(())
    }

    /// Runs an fsync. If the model makes it fail, the fake disk discards the changes that the fsync
    /// should have made durable.
    fn run_sync(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let fails = self.change(&[]).is_err();
        self.disk.fail_after(fails.then_some(0));
        let result = sync();
        self.disk.fail_after(None);
        result
    }

    fn opened(&self, name: &str, file: Box<dyn File>) -> Box<dyn File> {
        let number = self.disk.file(name).expect("it was just opened");
        Box::new(ModelFile {
            folder: self.clone(),
            number,
            file,
        })
    }
}

impl fmt::Debug for ModelFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.list("", "").fmt(f)
    }
}

impl Folder for ModelFolder {
    fn path(&self, name: &str) -> PathBuf {
        self.disk.path(name)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        self.access(&[Object::Snapshots])?;
        // Reverse the order, because a real file system does not return sorted names.
        Ok(self.disk.names()?.into_iter().rev().collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        let has_mutexes = self.controls().mutexes.is_some();
        // Unless a model races the check for lost files, only one thread uses the identity file.
        // Mutexes for reading it would only add equivalent executions.
        if name == IDENTITY && has_mutexes && self.controls().racing_names.is_none() {
            self.access(&[])?;
            return self.disk.open(name);
        }
        self.access(&[Object::Name(name)])?;
        Ok(self.opened(name, self.disk.open(name)?))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.change(&naming(&[name]))?;
        Ok(self.opened(name, self.disk.create(name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut objects = naming(&[from, to]);
        if self.controls().fails_directory_syncs && !to.ends_with(".old") {
            objects.push(Object::Renames);
        }
        self.change(&objects)?;
        self.disk.rename(from, to)?;
        if to.starts_with("log-") && to.ends_with(".biglock") {
            let seal = self.disk.content(to).into_iter().take(16).collect();
            assert!(
                self.controls().seals.insert(seal),
                "two segments have the same seal"
            );
        }
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.change(&naming(&[name]))?;
        if name.ends_with(".old") {
            self.world
                .run
                .reached_by_threads(if name.starts_with("log") {
                    "a segment is freed"
                } else {
                    "a snapshot is freed"
                });
        }
        self.disk.remove(name)
    }

    fn sync(&self) -> io::Result<()> {
        let synced_name = self.controls().synced_name;
        if let Some(name) = synced_name {
            self.access(&[Object::Name(name)])?;
        }
        if self.controls().fails_directory_syncs {
            self.access(&[Object::Renames])?;
            let mut controls = self.controls();
            if controls.spared_thread != Some(thread::current().id()) {
                controls.fails_at = Some(controls.operations + 1);
            }
        }
        self.run_sync(|| self.disk.sync())
    }

    /// Returns true only if the model injects errors. When fsyncs can fail, the storage takes a
    /// lock to track concurrent directory fsyncs. In models without errors, that lock would only
    /// multiply the interleavings.
    fn sync_can_fail(&self) -> bool {
        let controls = self.controls();
        controls.fails_directory_syncs || controls.fails_at.is_some()
    }

    fn random(&self) -> io::Result<u64> {
        self.disk.random()
    }
}

#[derive(Debug)]
struct ModelFile {
    folder: ModelFolder,
    number: usize,
    file: Box<dyn File>,
}

impl ModelFile {
    fn has_name(&self, suffix: &str) -> bool {
        let names = self.folder.list("", suffix);
        names
            .iter()
            .any(|name| self.folder.disk.file(name) == Some(self.number))
    }

    fn is_linked(&self) -> bool {
        self.folder.controls().linked.contains(&self.number)
    }

    fn change(&self) -> io::Result<()> {
        assert!(
            !self.is_linked() || self.has_name(".biglock"),
            "an old file is changed although a backup has a hard link to it"
        );
        self.folder.change(&[Object::Content(self.number)])
    }
}

impl File for ModelFile {
    fn sync(&mut self) -> io::Result<()> {
        let during = self
            .folder
            .controls()
            .during_sync
            .take_if(|(name, _)| self.has_name(name));
        if let Some((_, event)) = during {
            event();
        }
        self.folder.run_sync(|| self.file.sync())
    }

    fn shorten(&mut self, length: u64) -> io::Result<()> {
        self.change()?;
        self.file.shorten(length)
    }

    fn length(&mut self) -> io::Result<u64> {
        self.folder.access(&[])?;
        // Restore the seek position, because reading a real file's length does not change it.
        let position = self.file.stream_position()?;
        let length = self.file.length()?;
        self.file.seek(SeekFrom::Start(position))?;
        Ok(length)
    }

    fn names(&self) -> u64 {
        u64::from(self.has_name("")) + u64::from(self.is_linked())
    }
}

impl Read for ModelFile {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.folder.access(&[Object::Content(self.number)])?;
        self.file.read(out)
    }
}

impl Write for ModelFile {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.change()?;
        self.file.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for ModelFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}

impl Drop for ModelFile {
    /// Asserts that no lock is held. Closing a deleted file frees its blocks, which can be slow.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            places::assert_unlocked("closes a file");
        }
    }
}
