//! On a full disk, the log comes first.
//!
//! A snapshot or the next segment can take the last room just before the log needs it. The thread
//! that writes the log then stops all other work on files, deletes each file that the storage can
//! do without, and writes once more.
//!
//! A replaced snapshot is among these files, even if a backup or a transfer still reads it. A new
//! one is not, because the node may already rely on it. So a snapshot is complete only if it has
//! left some [room](crate::disk::sizes::Sizes).

use std::io;

use super::old_files;
use crate::disk::files::Folder;
use crate::disk::log::segment;
use crate::disk::shared::{Priority, Shared};
use crate::disk::snapshot::format;
use crate::error::means_no_room;

/// Runs a write for the log. If it finds no room, makes room and runs it once more.
///
/// `write` must write all its bytes again. It must not sync what was written before it: a second
/// sync succeeds although the first one has lost the data.
pub(crate) fn with_room<T>(
    shared: &Shared,
    mut write: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    match write() {
        Err(error) if means_no_room(&error) => {
            let _priority = make_room(shared);
            write()
        }
        written => written,
    }
}

/// Deletes unfinished snapshots, the prepared segment and old files. No other thread takes room
/// while the result exists. A file that stays is no error: the write may succeed all the same.
pub(crate) fn make_room(shared: &Shared) -> Priority {
    let folder = &*shared.folder;
    let (priority, prepared, retired) = shared.take_priority();
    drop(prepared);
    let segments = retired.segments.iter().map(String::as_str);
    for name in segments.chain([segment::SPARE]) {
        let _ = folder.remove(name);
    }
    let mut snapshots = folder.names().unwrap_or_default();
    snapshots.retain(|name| format::is_unfinished(name) || old_files::is_old_snapshot(name));
    snapshots.extend(format::complete_before(folder, retired.before).unwrap_or_default());
    for name in &snapshots {
        let _ = delete_open(folder, name);
    }
    let _ = old_files::delete_all(folder);
    priority
}

/// Frees a file that another thread may have open. That thread may be in the code of the user, so
/// the log cannot wait until it closes the file.
fn delete_open(folder: &dyn Folder, name: &str) -> io::Result<()> {
    let mut file = folder.open(name)?;
    folder.remove(name)?;
    // A copy of the folder may consist of hard links to its files.
    match file.names() {
        0 => file.shorten(0),
        _ => Ok(()),
    }
}
