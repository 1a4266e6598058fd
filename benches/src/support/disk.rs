//! Measures the latency of one durable write, both to a plain file and through `DiskStorage`, on
//! the disk that holds Cargo's target directory.

use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;
use std::time::Duration;

use biglock::{Batch, DiskStorage, HardState, NodeId, Outside, Storage, Term};
use tempfile::TempDir;

use crate::support::stopwatch::{SILENCE, now, pause};

/// Returns a warning if `dir` is on an in-memory file system such as tmpfs, where fsync timings
/// are meaningless. Otherwise returns an empty string. The check works only on Linux.
pub fn memory_note(dir: &Path) -> &'static str {
    if is_in_memory(dir) {
        "No fsync reached a disk: the target directory is in memory. Point CARGO_TARGET_DIR at a \
         disk.\n"
    } else {
        ""
    }
}

#[cfg(target_os = "linux")]
fn is_in_memory(dir: &Path) -> bool {
    const TMPFS: u32 = 0x0102_1994;
    const RAMFS: u32 = 0x8584_58f6;
    rustix::fs::statfs(dir).is_ok_and(|system| matches!(system.f_type as u32, TMPFS | RAMFS))
}

#[cfg(not(target_os = "linux"))]
fn is_in_memory(_: &Path) -> bool {
    false
}

/// Times two kinds of durable write: a *raw write* to a preallocated plain file, and a write
/// through `DiskStorage`.
pub struct Disk {
    file: RawFile,
    store: DiskStorage,
    outside: Outside,
    term: u64,
    _dir: TempDir,
}

/// The size in bytes of each write to the plain file: one disk sector, which is enough to store a
/// term and a vote.
const RECORD: usize = 512;
/// The number of records in the plain file. Writes cycle through the records, so that they do not
/// all hit the same sector.
const RECORDS: u64 = 2048;

/// A preallocated file for raw writes.
struct RawFile {
    file: File,
    writes: u64,
}

impl RawFile {
    fn create(path: &Path) -> io::Result<RawFile> {
        let mut file = OpenOptions::new().write(true).create_new(true).open(path)?;
        // Fill the file in advance, so that the timed writes neither extend it nor allocate blocks.
        // Use many small writes, because later fsyncs are slower if the file was filled by one
        // large write.
        (0..RECORDS).try_for_each(|_| file.write_all(&[0; RECORD]))?;
        file.sync_all()?;
        Ok(RawFile { file, writes: 0 })
    }

    /// Overwrites the next record and fsyncs it.
    fn write(&mut self) -> io::Result<()> {
        self.writes += 1;
        let record = [self.writes as u8; RECORD];
        let offset = self.writes % RECORDS * RECORD as u64;
        self.file.seek(SeekFrom::Start(offset))?;
        self.file.write_all(&record)?;
        self.file.sync_data()
    }
}

impl Disk {
    /// Creates the plain file and the `DiskStorage` in a new directory under `scratch`.
    ///
    /// # Errors
    /// If the directory or the file can't be created.
    ///
    /// # Panics
    /// If the storage can't be opened.
    pub fn open(scratch: &Path) -> io::Result<Disk> {
        let dir = TempDir::new_in(scratch)?;
        let file = RawFile::create(&dir.path().join("raw"))?;
        let mut store =
            DiskStorage::create(dir.path().join("store"), NodeId(1)).expect("a new storage");
        let outside = Outside::claim("bench");
        store.load(&outside).expect("an empty storage");
        Ok(Disk {
            file,
            store,
            outside,
            term: 0,
            _dir: dir,
        })
    }

    /// Returns the time taken to overwrite 512 bytes of the plain file and fsync them. Pauses for
    /// [`SILENCE`] afterwards.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn raw(&mut self) -> io::Result<Duration> {
        self.raw_without_pause().inspect(|_| pause(SILENCE))
    }

    /// Times a write and fsync of the plain file, without pausing afterwards. The lower bound for
    /// commit latency uses this, because back-to-back commits do not let the disk go idle either.
    pub(crate) fn raw_without_pause(&mut self) -> io::Result<Duration> {
        let begin = now();
        self.file.write()?;
        Ok(now().since(begin))
    }

    /// Returns the time taken to persist a term and a vote through [`DiskStorage`]. Pauses for
    /// [`SILENCE`] afterwards.
    ///
    /// # Panics
    /// If the disk fails.
    pub fn store(&mut self) -> Duration {
        self.term += 1;
        let batch = Batch::new(HardState {
            term: Term(self.term),
            voted_for: Some(NodeId(1)),
        });
        let begin = now();
        self.store
            .write(&self.outside, batch)
            .expect("a durable write");
        let took = now().since(begin);
        pause(SILENCE);
        took
    }
}
