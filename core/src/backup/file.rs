//! Writes a backup to a file. An incomplete file is deleted, and a complete one never.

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
/// left then. After the last byte, an error is [`BackupError::Kept`], and the file stays.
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
        match blocks.advance() {
            Ok(true) => {}
            Ok(false) => break,
            // The read only looked for surplus bytes.
            Err(BackupError::Input(_)) if blocks.is_at_end() => break,
            Err(why) => return Err(why),
        }
    }
    partial.publish(path)?;
    Ok(blocks.head.info())
}

/// Dropping it deletes the file, unless that is complete.
struct PartialFile {
    file: File,
    path: PathBuf,
    is_complete: bool,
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
            path: path.into(),
            is_complete: false,
            unsynced: 0,
        })
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.unsynced >= BYTES_PER_SYNC {
            self.unsynced = 0;
            self.file.sync_data()?;
        }
        self.unsynced += bytes.len();
        self.file.write_all(bytes)
    }

    fn publish(mut self, target: &Path) -> Result<(), BackupError> {
        self.is_complete = true;
        let kept = |path: &Path, step: &str, why: io::Error| {
            let text = format!("cannot {step} {}: {why}", target.display());
            BackupError::Kept {
                path: path.into(),
                source: io::Error::new(why.kind(), text),
            }
        };
        (self.file.sync_all()).map_err(|why| kept(&self.path, "sync", why))?;
        rename_if_free(&self.path, target).map_err(|why| kept(&self.path, "create", why))?;
        sync_folder_of(target).map_err(|why| kept(target, "sync the folder of", why))
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if !self.is_complete {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// A rename would replace a backup that another process has just completed, and a link does not.
fn rename_if_free(from: &Path, to: &Path) -> io::Result<()> {
    if fs::hard_link(from, to).is_ok() {
        // After an error, the file has both names.
        let _ = fs::remove_file(from);
        return Ok(());
    }
    // Some file systems have no links.
    check_free(to)?;
    fs::rename(from, to)
}

fn sync_folder_of(file: &Path) -> io::Result<()> {
    // Windows cannot open a folder like a file.
    match std::path::absolute(file)?.parent().filter(|_| cfg!(unix)) {
        Some(folder) => File::open(folder)?.sync_all(),
        None => Ok(()),
    }
}

fn check_free(path: &Path) -> io::Result<()> {
    let why = "it exists already: choose another name";
    match path.symlink_metadata() {
        Ok(_) => Err(io::Error::new(io::ErrorKind::AlreadyExists, why)),
        Err(_) => Ok(()),
    }
}
