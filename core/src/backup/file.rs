//! Writes a backup to a file, completely or not at all.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use super::error::BackupError;
use super::format::{BackupInfo, Blocks};

/// The file is synced after so many bytes. Otherwise the system writes hundreds of megabytes at
/// once, and the syncs of a node on the same disk wait behind them.
const BYTES_PER_SYNC: usize = 1 << 20;

/// Checks a backup, and writes it to a new file that only its owner can read. The file gets its
/// name when it is complete and durable. Until then its name ends in `.partial`.
///
/// # Errors
/// If the input cannot be read or is damaged, or the file exists or cannot be written. No file is
/// left then.
pub fn save(input: impl Read, path: impl AsRef<Path>) -> Result<BackupInfo, BackupError> {
    let path = path.as_ref();
    let failed = |source| BackupError::Output {
        path: path.into(),
        source,
    };
    let mut partial = PartialFile::beside(path).map_err(failed)?;
    let mut blocks = Blocks::open(input)?;
    loop {
        partial.append(&blocks.block).map_err(failed)?;
        if !blocks.advance()? {
            partial.publish(path).map_err(failed)?;
            return Ok(blocks.head.info());
        }
    }
}

/// Dropping it deletes the file, unless it was published.
struct PartialFile {
    file: File,
    path: Option<PathBuf>,
    unsynced: usize,
}

impl PartialFile {
    fn beside(target: &Path) -> io::Result<PartialFile> {
        check_free(target)?;
        let mut path = target.as_os_str().to_owned();
        let random = getrandom::u32().map_err(io::Error::other)?;
        path.push(format!(".{random:08x}.partial"));
        let mut options = File::options();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        Ok(PartialFile {
            file: options.write(true).create_new(true).open(&path)?,
            path: Some(path.into()),
            unsynced: 0,
        })
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.unsynced += bytes.len();
        if self.unsynced >= BYTES_PER_SYNC {
            self.unsynced = 0;
            self.file.sync_data()?;
        }
        Ok(())
    }

    fn publish(mut self, target: &Path) -> io::Result<()> {
        self.file.sync_all()?;
        check_free(target)?;
        if let Some(partial) = self.path.as_mut() {
            fs::rename(&partial, target)?;
            *partial = target.into();
        }
        // Windows cannot open a folder like a file.
        if let Some(folder) = std::path::absolute(target)?.parent().filter(|_| cfg!(unix)) {
            File::open(folder)?.sync_all()?;
        }
        self.path = None;
        Ok(())
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            let _ = fs::remove_file(path);
        }
    }
}

fn check_free(path: &Path) -> io::Result<()> {
    let why = "it exists already: choose another name";
    match path.symlink_metadata() {
        Ok(_) => Err(io::Error::new(io::ErrorKind::AlreadyExists, why)),
        Err(_) => Ok(()),
    }
}
