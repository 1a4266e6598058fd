//! The lock that keeps two storages from using the same directory.

use std::fs::{self, TryLockError};
use std::io;
use std::path::Path;

use super::error::{OWN_DIRECTORY, failed};
use super::files::read_write;
use super::held_files::when_released;
use crate::{StorageError, write_access};

/// The name of the lock file.
pub(crate) const LOCK: &str = "lock";

/// A file that is locked as long as this value exists.
pub(crate) struct FileLock(fs::File);

impl FileLock {
    /// Locks the file `name` in `dir`, creating it if necessary. Fails on platforms where std
    /// does not support `File::try_lock`, such as Android as of Rust 1.95.
    pub(super) fn take(dir: &Path, name: &str) -> Result<FileLock, StorageError> {
        let path = dir.join(name);
        let fail = |cause: io::Error| {
            let remedy = write_access::remedy(&cause);
            let remedy = remedy.unwrap_or("check that this user may write to the directory");
            failed("lock", &path, cause, remedy)
        };
        let opened = when_released(|| read_write().create(true).truncate(false).open(&path));
        let file = opened.map_err(fail)?;
        match file.try_lock() {
            Ok(()) => Ok(FileLock(file)),
            Err(TryLockError::WouldBlock) => Err(StorageError::new(format!(
                "{} is in use: another node is running on it; stop that node if it is an earlier \
                 run of this one, and otherwise check the path: {OWN_DIRECTORY}",
                dir.display()
            ))),
            Err(TryLockError::Error(cause)) => Err(fail(cause)),
        }
    }
}

/// Unlocks explicitly, because closing the file may not release the lock. If another thread is
/// spawning a process, the child holds a duplicate descriptor, and with it the lock, until `exec`.
impl Drop for FileLock {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}
