//! Reclaims space for the log when the disk is full.
//!
//! A snapshot or a preallocated segment can use up the disk just before the log needs space. The
//! thread that writes the log then stops all other file operations, deletes every expendable file,
//! and retries the write once.
//!
//! An obsolete snapshot or segment is expendable even if another thread is still reading it. A
//! newly completed snapshot is not, because the node may already rely on it. A snapshot may
//! therefore complete only if it leaves some [headroom](crate::disk::sizes::Sizes) for the log.
//!
//! If the background thread has already unlinked a segment that is being read, the last
//! `Sizes::freed` bytes of that file cannot be reclaimed until the read ends.

use std::io;

use super::old_files;
use crate::disk::log::segment;
use crate::disk::shared::{Priority, Shared};
use crate::disk::snapshot::format;
use crate::error::means_no_space;

/// Runs a log write. If the disk is full, frees space and retries once.
///
/// Each call of `write` must itself write all the data that it fsyncs. Retrying only an fsync is
/// unsafe, because the retry can succeed even though the failed fsync lost the data.
pub(crate) fn with_space<T>(
    shared: &Shared,
    mut write: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    match write() {
        Err(error) if means_no_space(&error) => {
            let _priority = reclaim_space(shared);
            write()
        }
        written => written,
    }
}

/// Deletes unfinished snapshots, the preallocated segment and obsolete files. Other threads cannot
/// use the freed space until the returned guard is dropped. Failed deletions are ignored, because
/// the log write may succeed anyway.
pub(crate) fn reclaim_space(shared: &Shared) -> Priority {
    let dir = &*shared.dir;
    let (priority, prepared, retired) = shared.take_priority();
    drop(prepared);
    let _ = dir.remove(segment::SPARE);
    let mut names = dir.names().unwrap_or_default();
    names.retain(|name| format::is_unfinished(name) || old_files::is_old(name));
    names.extend(format::complete_before(dir, retired.before).unwrap_or_default());
    for name in retired.segments.iter().chain(&names) {
        let _ = delete_open(shared, name);
    }
    priority
}

/// Deletes and truncates a file, which frees its space even if another thread has it open. The log
/// cannot wait for that thread to close the file, because the thread may be running user code.
fn delete_open(shared: &Shared, name: &str) -> io::Result<()> {
    let opened = shared.dir.open(name);
    if name.starts_with("log-") {
        // A segment that comes back empty after a power failure would look damaged.
        shared.rename_durably(|| shared.dir.remove(name))??;
    } else {
        shared.dir.remove(name)?;
    }
    let mut file = opened?;
    // Never truncate a file with other hard links, which may belong to a copy of the directory.
    match file.names() {
        0 => file.shorten(0),
        _ => Ok(()),
    }
}
