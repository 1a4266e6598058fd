//! Recognizes errors that are caused by a lack of inodes, and supplies their remedy.
//!
//! The system reports that lack as "no space left on device", but deleting data from the store
//! frees no inode. So when a call fails in this way, the storage asks the file system what is left.

use std::path::Path;

const CAUSE: &str = "the file system has free space, but no free inodes";
const REMEDY: &str = "delete files of other programs there, or give the file system more inodes";

/// The text of ENOSPC ends like this on all Unix systems.
const NO_SPACE: &str = "(os error 28)";

/// A file system that allocates inodes on demand runs out of them when it runs out of space. So the
/// inodes are blamed only if this many bytes are free.
const SOME_SPACE: u64 = 1 << 20;

/// If the text `problem` reports a lack of inodes, returns how to get some.
pub fn remedy(problem: &str) -> Option<&'static str> {
    problem.contains(CAUSE).then_some(REMEDY)
}

/// Adds the cause to the text of a `problem` with `file`, if that cause is a lack of inodes.
pub(crate) fn add_cause(problem: String, file: &Path) -> String {
    add_cause_with(problem, || file.ancestors().find_map(free_inodes_and_bytes))
}

fn add_cause_with(problem: String, free: impl FnOnce() -> Option<(u64, u64)>) -> String {
    if problem.contains(NO_SPACE) && matches!(free(), Some((0, SOME_SPACE..))) {
        format!("{problem}: {CAUSE}")
    } else {
        problem
    }
}

#[cfg(unix)]
fn free_inodes_and_bytes(path: &Path) -> Option<(u64, u64)> {
    let known = rustix::fs::statvfs(path).ok()?;
    // A file system without a limit on inodes reports none at all.
    let inodes = (known.f_files > 0).then_some(known.f_favail);
    let bytes = known.f_bavail.saturating_mul(known.f_frsize);
    Some((inodes.unwrap_or(u64::MAX), bytes))
}

#[cfg(not(unix))]
fn free_inodes_and_bytes(_: &Path) -> Option<(u64, u64)> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StorageError;

    #[test]
    fn only_a_disk_with_space_and_without_inodes_gets_this_remedy() {
        for (code, free, lacks_inodes) in [
            (28, Some((0, 300 << 20)), true),
            (28, Some((5, 300 << 20)), false),
            (28, Some((0, 4096)), false),
            (28, None, false),
            (5, Some((0, 300 << 20)), false),
        ] {
            let problem = std::io::Error::from_raw_os_error(code).to_string();
            let error = StorageError::with_remedy(add_cause_with(problem, || free), "free space");
            let remedy = if lacks_inodes { REMEDY } else { "free space" };
            assert!(
                error.to_string().ends_with(&format!("({remedy})")),
                "{error}"
            );
        }
    }
}
