//! Copies the data directory of a stopped node, so that recovery never modifies the original.

use std::fs::{File, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};

use crate::new_folder::{self, LOCK, NewFolder};

/// The file with a data directory's random ID. It is not copied, so that the copy gets a new ID.
const IDENTITY: &str = "identity.biglock";

/// The block size for salvaging, in bytes. A read error loses one whole block of this size.
const SECTOR: u64 = 4096;

/// The open files of the data directory to copy. They stay locked, so that no node can start on the
/// directory during the copy.
pub struct Source {
    folder: PathBuf,
    files: Vec<(PathBuf, Locked)>,
    _lock: Option<Locked>,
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
    /// Opens and locks the data files in `folder`, without modifying anything.
    ///
    /// # Errors
    /// If the directory has no data files, or a running node is using it.
    pub fn open(folder: &Path) -> anyhow::Result<Source> {
        let cannot = |path: &Path| format!("cannot read {}", path.display());
        let mut names = new_folder::names(folder).with_context(|| cannot(folder))?;
        new_folder::refuse_unfinished(folder)?;
        let has_lock = names.iter().any(|name| name == LOCK);
        names.retain(|name| name != IDENTITY && new_folder::has_data(folder, name));
        ensure!(
            !names.is_empty(),
            "{} is empty: specify a node's data directory",
            folder.display()
        );
        let open = |name: &Path| {
            let path = folder.join(name);
            let file = File::open(&path).with_context(|| cannot(&path))?;
            match file.try_lock_shared() {
                Ok(()) => Ok(Locked(file)),
                Err(TryLockError::WouldBlock) => {
                    bail!("{} is in use: stop its node first", folder.display())
                }
                Err(TryLockError::Error(why)) => {
                    Err(why).with_context(|| format!("cannot lock {}", path.display()))
                }
            }
        };
        let files = names.into_iter().map(PathBuf::from);
        let files = files.map(|name| open(&name).map(|file| (name, file)));
        Ok(Source {
            folder: folder.into(),
            _lock: has_lock.then(|| open(LOCK.as_ref())).transpose()?,
            files: files.collect::<anyhow::Result<_>>()?,
        })
    }

    /// Copies and fsyncs the files. With `salvage`, unreadable sectors are copied as zeros, which
    /// the storage later treats as damaged data. Returns the names of the files with such sectors.
    pub fn copy(&mut self, to: &NewFolder, salvage: bool) -> anyhow::Result<Vec<PathBuf>> {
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
            let (from, to) = (self.folder.join(&name), to.path().display());
            copied.with_context(|| format!("cannot copy {} to {to}", from.display()))?;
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
