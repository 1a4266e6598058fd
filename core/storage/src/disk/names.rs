//! Recognises the file names that the storage generates. A data directory may have other files too,
//! such as a backup named `snapshot-monday.old`, and those must never be deleted or overwritten.

use std::path::Path;

use super::file_lock::LOCK;
use super::log::{segment, write_numbers};
use super::snapshot::format;
use super::space::old_files;
use super::{command_notes, identity, marks, place};
use crate::{StorageError, redb_import};

/// Whether the file `name` holds a log, in any format.
pub(super) fn is_log(name: &str) -> bool {
    segment::first_write(name).is_some() || name == redb_import::DATABASE
}

/// Whether `name` is that of a file for a node's durable data.
pub fn is_data_file(name: &str) -> bool {
    is_log(name)
        || format::is_complete(name)
        || [identity::FILE, write_numbers::FILE].contains(&name)
}

/// Whether the storage deletes or overwrites a file with this name without needing its content.
fn is_expendable(name: &str) -> bool {
    const FIXED: [&str; 7] = [
        segment::UNFINISHED,
        segment::SPARE,
        identity::UNFINISHED,
        place::UNFINISHED,
        place::FILE,
        marks::FILE,
        command_notes::FILE,
    ];
    FIXED.contains(&name) || format::is_unfinished(name) || old_files::is_old(name)
}

/// Whether the storage generates this name.
pub fn is_generated(name: &str) -> bool {
    is_data_file(name) || is_expendable(name) || name == LOCK
}

/// Fails if a new storage in `dir`, which has the entries `names`, would delete or overwrite a
/// file that another program may have created.
///
/// A creation makes `biglock.writes`, then `log.new`, and renames that to the log before it makes
/// any other such file. So only `log.new` can be left over in a directory that has no log.
pub fn refuse_reserved_names(dir: &Path, names: &[String]) -> Result<(), StorageError> {
    let was_begun = names.iter().any(|name| name == write_numbers::FILE);
    let is_left_over = |name: &str| was_begun && name == segment::UNFINISHED;
    match names
        .iter()
        .find(|name| is_expendable(name) && !is_left_over(name))
    {
        Some(name) => Err(StorageError::with_remedy(
            format!(
                "{} contains {name}, which a node would mistake for one of its own files",
                dir.display()
            ),
            "move it, or choose another directory",
        )),
        None => Ok(()),
    }
}
