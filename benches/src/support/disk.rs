//! Measures the latency of one durable write, on the disk that holds Cargo's target directory.

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;

use crate::support::stopwatch::now;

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

/// The size in bytes of each write to the plain file: one disk sector, which is enough to store a
/// term and a vote.
const RECORD: usize = 512;
/// The number of records in the plain file. Writes cycle through the records, so that they do not
/// all hit the same sector.
const RECORDS: u64 = 2048;

/// A preallocated plain file, whose writes are the lower bound for those of a durable node.
pub(crate) struct Disk {
    file: File,
    writes: u64,
    _dir: TempDir,
}

impl Disk {
    /// Creates the file in a new directory under `scratch`.
    pub(crate) fn open(scratch: &Path) -> io::Result<Disk> {
        let dir = TempDir::new_in(scratch)?;
        let mut file = File::create_new(dir.path().join("raw"))?;
        // Fill the file in advance, so that the timed writes neither extend it nor allocate blocks.
        // Use many small writes, because later fsyncs are slower if the file was filled by one
        // large write.
        (0..RECORDS).try_for_each(|_| file.write_all(&[0; RECORD]))?;
        file.sync_all()?;
        Ok(Disk {
            file,
            writes: 0,
            _dir: dir,
        })
    }

    /// Returns the time taken to overwrite the next record and fsync it.
    pub(crate) fn write(&mut self) -> io::Result<Duration> {
        let begin = now();
        self.writes += 1;
        let record = [self.writes as u8; RECORD];
        let offset = self.writes % RECORDS * RECORD as u64;
        self.file.seek(SeekFrom::Start(offset))?;
        self.file.write_all(&record)?;
        self.file.sync_data()?;
        Ok(now().since(begin))
    }
}
