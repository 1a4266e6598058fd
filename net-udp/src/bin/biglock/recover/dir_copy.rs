//! Copies the data directory of a stopped node, so that recovery never modifies the original.

use std::ffi::OsString;
use std::fs::{File, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};

use crate::errors;
use crate::new_dir::{self, LOCK, NewDirectory};
use crate::output::note;

/// The file with a data directory's random ID. It is not copied, so that the copy gets a new ID.
const IDENTITY: &str = "identity.biglock";

/// The block size for salvaging, in bytes. A read error loses one whole block of this size.
const SECTOR: u64 = 4096;

/// The open files of the data directory to copy. They stay locked, so that no node can start on the
/// directory during the copy.
pub struct Source {
    dir: PathBuf,
    files: Vec<(PathBuf, Locked)>,
    /// See [`Listing::lost_logs`].
    lost_logs: Vec<OsString>,
    _lock: Option<Locked>,
}

/// The data files of a directory.
#[derive(Default)]
struct Listing {
    with_data: Vec<OsString>,
    /// The log files that are empty or cannot be examined. The copy gets empty files with these
    /// names, because a name may be the only evidence that the log has lost writes.
    lost_logs: Vec<OsString>,
    /// Why files cannot be examined.
    failures: Vec<anyhow::Error>,
}

impl Listing {
    fn of(dir: &Path, mut names: Vec<OsString>) -> Listing {
        let mut listing = Listing::default();
        names.retain(|name| name != IDENTITY && new_dir::is_data_file(name));
        for name in names {
            let path = dir.join(&name);
            match path.metadata().with_context(|| cannot_read(&path)) {
                Ok(file) if !file.is_file() => continue,
                Ok(file) if file.len() > 0 => {
                    listing.with_data.push(name);
                    continue;
                }
                Ok(_) => {}
                Err(why) => listing.failures.push(why),
            }
            if name.to_string_lossy().starts_with("log-") {
                listing.lost_logs.push(name);
            }
        }
        listing
    }
}

fn cannot_read(path: &Path) -> String {
    format!("cannot read {}", path.display())
}

/// A file with a shared lock.
struct Locked(File);

/// Unlocks explicitly. Closing the file would not release the lock while a duplicate of its
/// descriptor is still open, for example in a child process.
impl Drop for Locked {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

impl Source {
    /// Opens and locks the data files in `dir`, without modifying anything.
    ///
    /// # Errors
    /// If the directory has no data files that can be examined, or a running node is using it.
    pub fn open(dir: &Path) -> anyhow::Result<Source> {
        let names = new_dir::names(dir).with_context(|| cannot_read(dir))?;
        new_dir::refuse_unfinished(dir)?;
        let has_lock = names.iter().any(|name| name == LOCK);
        let listing = Listing::of(dir, names);
        for failure in &listing.failures {
            let why = errors::with_causes(failure);
            ensure!(
                !listing.with_data.is_empty(),
                "{why} (check the disk, and that this user may enter the directory)"
            );
            note(format_args!("{why}; treating that file as lost"));
        }
        ensure!(
            !listing.with_data.is_empty() || !listing.lost_logs.is_empty(),
            "{} is empty: specify a node's data directory",
            dir.display()
        );
        let open = |name: &Path| {
            let path = dir.join(name);
            let file = File::open(&path).with_context(|| cannot_read(&path))?;
            match file.try_lock_shared() {
                Ok(()) => Ok(Locked(file)),
                Err(TryLockError::WouldBlock) => {
                    bail!("{} is in use: stop its node first", dir.display())
                }
                Err(TryLockError::Error(why)) => {
                    Err(why).with_context(|| format!("cannot lock {}", path.display()))
                }
            }
        };
        let files = listing.with_data.into_iter().map(PathBuf::from);
        let files = files.map(|name| open(&name).map(|file| (name, file)));
        Ok(Source {
            dir: dir.into(),
            _lock: has_lock.then(|| open(LOCK.as_ref())).transpose()?,
            files: files.collect::<anyhow::Result<_>>()?,
            lost_logs: listing.lost_logs,
        })
    }

    /// Copies and fsyncs the files. With `salvage`, unreadable sectors are copied as zeros, which
    /// the storage later treats as damaged data. Returns the names of the files with such sectors.
    pub fn copy(&mut self, to: &NewDirectory, salvage: bool) -> anyhow::Result<Vec<PathBuf>> {
        let mut unreadable = Vec::new();
        for (name, Locked(file)) in &mut self.files {
            let copied = to.create(name).and_then(|mut new| {
                if !salvage {
                    io::copy(file, &mut new)?;
                } else if !copy_readable(file, &mut new)? {
                    unreadable.push(name.clone());
                }
                new.sync_all()
            });
            let (from, to) = (self.dir.join(&name), to.path().display());
            copied.with_context(|| format!("cannot copy {} to {to}", from.display()))?;
        }
        for name in &self.lost_logs {
            let created = to.create(name.as_ref());
            created.map_err(new_dir::cannot_write(to.path()))?;
        }
        Ok(unreadable)
    }
}

/// Returns whether all sectors could be read.
fn copy_readable(from: &mut (impl Read + Seek), to: &mut impl Write) -> io::Result<bool> {
    let mut is_complete = true;
    let length = from.seek(SeekFrom::End(0))?;
    for offset in (0..length).step_by(SECTOR as usize) {
        let sector = &mut [0; SECTOR as usize][..SECTOR.min(length - offset) as usize];
        from.seek(SeekFrom::Start(offset))?;
        if from.read_exact(sector).is_err() {
            sector.fill(0);
            is_complete = false;
        }
        to.write_all(sector)?;
    }
    Ok(is_complete)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file whose second sector cannot be read.
    struct BadSector(io::Cursor<Vec<u8>>);

    impl Read for BadSector {
        fn read(&mut self, output: &mut [u8]) -> io::Result<usize> {
            match self.0.position() / SECTOR {
                1 => Err(io::Error::other("a bad sector")),
                _ => self.0.read(output),
            }
        }
    }

    impl Seek for BadSector {
        fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
            self.0.seek(to)
        }
    }

    #[test]
    fn a_bad_sector_is_copied_as_zeros() {
        let (mut file, mut copy) = (BadSector(io::Cursor::new(vec![7; 9000])), Vec::new());
        assert!(!copy_readable(&mut file, &mut copy).unwrap());
        assert!(copy == [vec![7; 4096], vec![0; 4096], vec![7; 808]].concat());
    }
}
