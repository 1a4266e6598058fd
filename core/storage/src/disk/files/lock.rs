//! The lock on a file, which keeps a second storage out of a folder.

use std::fs::{File, TryLockError};
use std::path::Path;

use super::read_write;
use crate::StorageError;
use crate::disk::error::failed;

/// Locked by the process that uses the folder.
pub(crate) const LOCK: &str = "lock";

/// A file that is locked as long as this value exists.
pub(crate) struct FileLock(File);

impl FileLock {
    /// Locks a file of the folder, which it creates if necessary.
    pub(crate) fn take(folder: &Path, name: &str) -> Result<FileLock, StorageError> {
        let path = folder.join(name);
        let remedy = "check that this user may write to the folder";
        let fail = |cause| failed("lock", &path, cause, remedy);
        let file = read_write()
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(fail)?;
        match file.try_lock() {
            Ok(()) => Ok(FileLock(file)),
            Err(TryLockError::WouldBlock) => Err(StorageError::new(format!(
                "{} is in use: another node runs on it; stop that one, or give this one a folder of its own",
                folder.display()
            ))),
            Err(TryLockError::Error(cause)) => Err(fail(cause)),
        }
    }
}

/// Closing the file is not enough. A child process that another thread starts has a copy of the
/// descriptor until its `exec`, and the lock lasts as long as any copy.
impl Drop for FileLock {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}
