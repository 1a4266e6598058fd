//! Wraps the fake disk for the storage models, so that each file operation is checked, can be made
//! to fail, and can be interleaved by loom.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use biglock::lock::sync::without_switch;
use biglock_doubles::disk::{FakeDisk, State};
use loom::thread::{self, ThreadId};

use super::conflicts::{Access, Conflicts};
use super::{Directory, File};
use crate::places;
use crate::world::World;

pub const WRITES: &str = "biglock.writes";
pub const IDENTITY: &str = "identity.biglock";

type Event = Box<dyn FnOnce() + Send>;

/// Lets a model inject faults into the directory, and observe its file operations.
#[derive(Default)]
pub struct Controls {
    /// The number of operations so far.
    pub operations: usize,
    /// If set, records the kind of each operation and the names of its files, without any numbers.
    pub trace: Option<String>,
    /// If set, the operation with this number (counted from 1) fails.
    pub fails_at: Option<usize>,
    /// Whether directory fsyncs fail, except on `spared_thread`.
    pub fails_directory_syncs: bool,
    pub spared_thread: Option<ThreadId>,
    pub has_failed: bool,
    pub is_closed: bool,
    /// If set, records the disk's state before each change. These states are the crash points.
    pub tape: Option<Vec<State>>,
    /// If set, loom tries every order of conflicting file operations.
    pub conflicts: Option<Conflicts>,
    /// Runs during the next fsync of the file with this name.
    pub during_sync: Option<(&'static str, Event)>,
    /// The most bytes that one truncation of an unlinked file has freed.
    pub largest_step: u64,
    /// The files to which a backup has hard links.
    linked: BTreeSet<usize>,
    /// The first 16 bytes of each log segment created so far. These bytes include the segment's
    /// random checksum salt, and are kept to check that no two segments share a salt.
    seals: BTreeSet<Vec<u8>>,
}

#[derive(Clone)]
pub struct ModelDirectory {
    pub disk: FakeDisk,
    pub world: World,
    controls: Arc<Mutex<Controls>>,
}

impl ModelDirectory {
    pub fn new(world: &World, state: State) -> ModelDirectory {
        ModelDirectory {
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

    /// Flips a bit in the `nth` newest segment, this far from the end of its last record.
    pub fn flip_bit(&self, nth: usize, distance: isize) {
        let name = self.list("log-", ".biglock").into_iter().nth_back(nth);
        let name = name.expect("the log has such a segment");
        let end = self.disk.content(&name).iter().rposition(|byte| *byte != 0);
        let offset = end.and_then(|end| end.checked_add_signed(distance));
        let file = self.disk.file(&name).expect("it was listed");
        self.disk.flip_bit(file, offset.expect("it has a record"));
    }

    /// Makes a backup that consists of hard links.
    pub fn link(&self) {
        let names = self.list("", ".biglock");
        self.controls()
            .linked
            .extend(names.iter().filter_map(|name| self.disk.file(name)));
    }

    /// Forbids all further changes, because the storage is closed.
    pub fn hand_over(&self) {
        self.schedule(Access::HandOver);
        self.controls().is_closed = true;
    }

    /// Records the disk's present state as a crash point, and returns it. Loom tries this before
    /// and after each fsync of another thread. Returns `None` unless crash points are recorded.
    pub fn mark_crash_point(&self) -> Option<State> {
        self.controls().tape.as_ref()?;
        self.schedule(Access::CrashPoint);
        let state = self.disk.state();
        self.controls().tape.as_mut()?.push(state.clone());
        Some(state)
    }

    /// Lets loom switch threads before a file operation, and tells it what the operation accesses.
    fn schedule(&self, access: Access<'_>) {
        let mut controls = self.controls();
        if let Some(conflicts) = &mut controls.conflicts {
            let step = conflicts.step(access);
            drop(controls);
            step.begin();
        }
    }

    fn access(&self, access: Access<'_>) -> io::Result<()> {
        places::assert_unlocked("uses a file");
        self.schedule(access);
        let mut controls = self.controls();
        controls.operations += 1;
        if let Some(trace) = &mut controls.trace {
            trace.extend(
                format!("{access:?}")
                    .chars()
                    .filter(char::is_ascii_alphabetic),
            );
        }
        if controls.fails_at == Some(controls.operations) {
            controls.has_failed = true;
            return Err(io::Error::other("the disk fails"));
        }
        Ok(())
    }

    fn change(&self, access: Access<'_>) -> io::Result<()> {
        self.access(access)?;
        let mut controls = self.controls();
        assert!(
            !controls.is_closed,
            "the directory is changed after the storage was closed"
        );
        if let Some(tape) = &mut controls.tape {
            tape.push(self.disk.state());
        }
        Ok(())
    }

    /// Runs an fsync. If the model makes it fail, the fake disk discards the changes that the fsync
    /// should have made durable.
    fn run_sync(
        &self,
        access: Access<'_>,
        sync: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut fails = self.change(access).is_err();
        let mut controls = self.controls();
        if matches!(access, Access::SyncDirectory)
            && controls.fails_directory_syncs
            && controls.spared_thread != Some(thread::current().id())
        {
            (fails, controls.has_failed) = (true, true);
        }
        self.disk.fail_after(fails.then_some(0));
        let result = sync();
        self.disk.fail_after(None);
        result
    }

    fn opened(&self, name: &str, file: Box<dyn File>) -> Box<dyn File> {
        let number = self.disk.file(name).expect("it was just opened");
        Box::new(ModelFile {
            dir: self.clone(),
            number,
            file,
        })
    }
}

impl fmt::Debug for ModelDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.list("", "").fmt(f)
    }
}

impl Directory for ModelDirectory {
    fn path(&self, name: &str) -> PathBuf {
        self.disk.path(name)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        self.access(Access::List)?;
        // Reverse the order, because a real file system does not return sorted names.
        Ok(self.disk.names()?.into_iter().rev().collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.access(Access::Open(name))?;
        Ok(self.opened(name, self.disk.open(name)?))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.change(Access::Create(name))?;
        Ok(self.opened(name, self.disk.create(name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.change(Access::Rename(from, to))?;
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
        self.change(Access::Remove(name, self.disk.file(name)))?;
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
        self.run_sync(Access::SyncDirectory, || self.disk.sync())
    }

    /// Returns true only if the model injects errors. When fsyncs can fail, the storage takes a
    /// lock to track concurrent directory fsyncs. In models without errors, that lock would only
    /// multiply the interleavings.
    fn sync_can_fail(&self) -> bool {
        let controls = self.controls();
        controls.fails_directory_syncs || controls.fails_at.is_some() || controls.has_failed
    }

    fn random(&self) -> io::Result<u64> {
        self.disk.random()
    }
}

struct ModelFile {
    dir: ModelDirectory,
    number: usize,
    file: Box<dyn File>,
}

impl fmt::Debug for ModelFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "file {}", self.number)
    }
}

impl ModelFile {
    fn has_name(&self, suffix: &str) -> bool {
        let names = self.dir.list("", suffix);
        names
            .iter()
            .any(|name| self.dir.disk.file(name) == Some(self.number))
    }

    /// Restores the seek position, because reading a real file's length does not change it.
    fn peek_length(&mut self) -> io::Result<u64> {
        let position = self.file.stream_position()?;
        let length = self.file.length()?;
        self.file.seek(SeekFrom::Start(position))?;
        Ok(length)
    }

    /// The start and the end of the next `bytes` bytes.
    fn range(&mut self, bytes: usize) -> io::Result<(u64, u64)> {
        let start = self.file.stream_position()?;
        Ok((start, start + bytes as u64))
    }

    fn is_linked(&self) -> bool {
        self.dir.controls().linked.contains(&self.number)
    }

    fn change(&self, access: Access<'_>) -> io::Result<()> {
        assert!(
            !self.is_linked() || self.has_name(".biglock"),
            "an old file is changed although a backup has a hard link to it"
        );
        self.dir.change(access)
    }
}

impl File for ModelFile {
    fn sync(&mut self) -> io::Result<()> {
        let during = self
            .dir
            .controls()
            .during_sync
            .take_if(|(name, _)| self.has_name(name));
        if let Some((_, event)) = during {
            event();
        }
        self.dir.run_sync(Access::Sync, || self.file.sync())
    }

    fn shorten(&mut self, length: u64) -> io::Result<()> {
        self.change(Access::Shorten(self.number))?;
        if !self.has_name("") {
            let freed = self.peek_length()?.saturating_sub(length);
            let mut controls = self.dir.controls();
            controls.largest_step = controls.largest_step.max(freed);
        }
        self.file.shorten(length)
    }

    fn length(&mut self) -> io::Result<u64> {
        self.dir.access(Access::Length)?;
        self.peek_length()
    }

    fn names(&self) -> u64 {
        u64::from(self.has_name("")) + u64::from(self.is_linked())
    }
}

impl Read for ModelFile {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let range = self.range(out.len())?;
        self.dir.access(Access::Read(self.number, range))?;
        self.file.read(out)
    }
}

impl Write for ModelFile {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let range = self.range(data.len())?;
        let access = if range.1 > self.peek_length()? {
            Access::Grow(self.number)
        } else {
            Access::Overwrite(self.number, range)
        };
        self.change(access)?;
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
            self.dir.schedule(Access::Close(self.number));
            if self.dir.disk.space().is_some() && !self.has_name("") {
                without_switch(|| self.dir.schedule(Access::Free));
            }
        }
    }
}
