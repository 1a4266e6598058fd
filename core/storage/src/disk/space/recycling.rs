//! Recycles old files: the next segment and the next snapshot overwrite them.
//!
//! A file system has much to do when it frees one file and allocates another, and so has a disk to
//! which it reports freed blocks. Syncs of the log wait for that, some of them longer than an
//! election timeout. So while the log is busy, the next segment and the next snapshot get the files
//! of old ones. The old files are freed when the log is idle, or when the storage closes.
//!
//! After a crash, no name leads to a file that was overwritten: a file is renamed durably before
//! that. And no old content is taken for new: the records of each segment have their own salt, and
//! a snapshot gets its final name when all of it was written.

use std::io;

use super::large_files;
use super::recycled_files::{Kind, RecycledFile, stem};
use crate::disk::files::{File, Folder};
use crate::disk::shared::Shared;

/// The end of the name of an old file.
const OLD: &str = ".old";
/// That of a file that is in use.
const USED: &str = ".biglock";

/// Deletes all old files. The names of those that an earlier process left may not be durable: after
/// a crash, such a file could be a segment again. So it must not be overwritten.
pub(crate) fn delete_all(folder: &dyn Folder) -> io::Result<()> {
    let names = folder.names()?;
    let mut old = names.iter().filter(|name| is_old(name));
    old.try_for_each(|name| folder.remove(name))
}

/// Whether this is the name of an old file.
pub(super) fn is_old(name: &str) -> bool {
    name.ends_with(OLD) && (name.starts_with("log-") || name.starts_with("snapshot-"))
}

/// As long as this value exists, the file of a snapshot is not changed. Only a log without room
/// empties it, if a later snapshot has replaced it.
#[derive(Debug)]
pub(crate) struct ReadGuard {
    shared: Shared,
    stem: String,
}

impl ReadGuard {
    /// Call this before the file is opened.
    pub(crate) fn begin(shared: &Shared, name: &str) -> ReadGuard {
        let (shared, stem) = (shared.clone(), stem(name).to_owned());
        shared.enter("add a reader", |state| {
            state.recycled.readers.push(stem.clone())
        });
        ReadGuard { shared, stem }
    }
}

impl Drop for ReadGuard {
    fn drop(&mut self) {
        self.shared.enter("remove a reader", |state| {
            let readers = &mut state.recycled.readers;
            if let Some(at) = readers.iter().position(|read| *read == self.stem) {
                readers.swap_remove(at);
            }
        });
    }
}

/// Keeps files that the storage no longer needs, to recycle them. Returns those that the caller is
/// to delete: segments that are too long, and all snapshots but one.
///
/// # Errors
/// If one of them may keep its name.
pub(crate) fn keep(shared: &Shared, names: Vec<String>) -> io::Result<Vec<String>> {
    if names.is_empty() {
        return Ok(names);
    }
    let (folder, longest) = (&shared.folder, shared.sizes.longest_recycled);
    let (mut usable, mut surplus) = (Vec::new(), Vec::new());
    for name in names {
        let old = name.strip_suffix(USED).unwrap_or(&name).to_owned() + OLD;
        folder.rename(&name, &old)?;
        match folder.open(&old).and_then(|mut file| file.length()) {
            Ok(length) if Kind::of(&old) == Kind::Snapshot || length <= longest => {
                usable.push((old, length));
            }
            // A file that cannot be opened cannot be used again, either.
            _ => surplus.push(old),
        }
    }
    folder.sync()?;
    shared.enter("keep old files", |state| {
        for (name, length) in usable {
            surplus.extend(state.recycled.add(name, length));
        }
    });
    Ok(surplus)
}

/// An old file under this name, or else a new one.
pub(crate) fn recycle_or_create(
    shared: &Shared,
    kind: Kind,
    name: &str,
) -> io::Result<Box<dyn File>> {
    recycle(shared, kind, name).map_or_else(|| shared.folder.create(name), Ok)
}

/// Gives an old file a new name. The caller overwrites its content.
pub(crate) fn recycle(shared: &Shared, kind: Kind, name: &str) -> Option<Box<dyn File>> {
    let old = shared.enter("take an old file", |state| state.recycled.take(kind))?;
    let file = shared.folder.open(&old.name).ok()?;
    // A copy of the folder may consist of hard links to its files.
    if file.names() > 1 {
        // The system frees it when nothing uses it any more.
        let _ = shared.folder.remove(&old.name);
        return None;
    }
    shared.folder.rename(&old.name, name).ok()?;
    Some(file)
}

/// Frees all files that wait to be recycled, and have no reader.
pub(crate) fn free_all(shared: &Shared) -> io::Result<()> {
    let all = shared.enter("take all old files", |state| state.recycled.take_all());
    let remove = |old: &RecycledFile| large_files::remove(shared, &old.name);
    all.iter().try_for_each(remove)
}

/// Frees the end of a file, and keeps the rest.
pub(crate) fn free_part(shared: &Shared, mut old: RecycledFile) -> io::Result<()> {
    let part = shared.sizes.freed_when_idle;
    let mut file = shared.folder.open(&old.name)?;
    if old.length <= part || file.names() > 1 {
        return shared.folder.remove(&old.name);
    }
    old.length -= part;
    file.shorten(old.length)?;
    file.sync()?;
    shared.enter("return an old file", |state| state.recycled.held.push(old));
    Ok(())
}
