//! Checks that the output files are writable before a run starts, so that its results are not lost.

use std::fs::{self, OpenOptions};
use std::path::Path;

/// Checks that a file can be written, without changing it. Call this before running any checks, so
/// that an unwritable file does not waste a run.
///
/// # Errors
/// If the file cannot be written. The message says why, and what to do about it.
pub fn try_to_write(path: &Path) -> Result<(), String> {
    let is_new = !path.exists();
    let tried = OpenOptions::new().append(true).create(true).open(path);
    if is_new && tried.is_ok() {
        let _ = fs::remove_file(path);
    }
    match tried {
        Ok(_) => Ok(()),
        Err(e) => Err(format!(
            "cannot write {}: {e}; choose a file in an existing, writable directory",
            path.display()
        )),
    }
}
