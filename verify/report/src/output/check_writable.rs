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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_an_unwritable_file_and_changes_no_other() {
        let name = format!("biglock-verify-output-{}", std::process::id());
        let dir = std::env::temp_dir().join(name);
        fs::create_dir(&dir).unwrap();
        let file = dir.join("rows.json");
        try_to_write(&file).unwrap();
        assert!(!file.exists());
        fs::write(&file, "kept").unwrap();
        try_to_write(&file).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), "kept");
        for nowhere in [dir.join("no/rows.json"), dir.clone()] {
            let error = try_to_write(&nowhere).unwrap_err();
            assert!(error.contains("cannot write"), "{error}");
            assert!(error.contains(nowhere.to_str().unwrap()), "{error}");
        }
        fs::remove_dir_all(&dir).unwrap();
    }
}
