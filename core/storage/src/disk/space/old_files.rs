//! The files that a snapshot has replaced, until the background thread frees them.
//!
//! Such a file is renamed durably first. So after a crash, no name of a segment or a snapshot leads
//! to a file that was freed in part. It keeps its new name for as long as it is read, so that the
//! log finds it on a [full disk](super::shortage).

use std::io;

use crate::disk::files::Folder;
use crate::disk::shared::Shared;

/// The end of the name of an old file.
const OLD: &str = ".old";

/// The old files in a node's folder, and the readers of its snapshots.
#[derive(Debug, Default)]
pub(crate) struct OldFiles {
    pub(crate) names: Vec<String>,
    /// For each reader, the [`stem`] of its file.
    readers: Vec<String>,
}

impl OldFiles {
    /// Whether a reader may have this file open. If the file has lost its name, no further one can
    /// follow.
    pub(crate) fn is_read(&self, name: &str) -> bool {
        self.readers.iter().any(|read| read == stem(name))
    }

    /// The place of a file that can be freed.
    pub(crate) fn first_unread(&self) -> Option<usize> {
        self.names.iter().position(|name| !self.is_read(name))
    }
}

/// The part of a file's name that stays when the file becomes old.
fn stem(name: &str) -> &str {
    name.split('.').next().unwrap_or(name)
}

/// Makes old files of these.
///
/// # Errors
/// If one of them may keep its name.
pub(crate) fn retire(shared: &Shared, mut names: Vec<String>) -> io::Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    for name in &mut names {
        let old = stem(name).to_owned() + OLD;
        shared.folder.rename(name, &old)?;
        *name = old;
    }
    shared.folder.sync()?;
    shared.enter("add old files", |state| state.old.names.extend(names));
    Ok(())
}

/// Deletes all old files at once. The names of those that an earlier process left may not be
/// durable: after a crash, such a file could be a segment again. So it must not be freed in parts.
pub(crate) fn delete_all(folder: &dyn Folder) -> io::Result<()> {
    let names = folder.names()?;
    let mut old = names.iter().filter(|name| is_old(name));
    old.try_for_each(|name| folder.remove(name))
}

fn is_old(name: &str) -> bool {
    is_old_snapshot(name) || (name.starts_with("log-") && name.ends_with(OLD))
}

pub(super) fn is_old_snapshot(name: &str) -> bool {
    name.starts_with("snapshot-") && name.ends_with(OLD)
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
        shared.enter("add a reader", |state| state.old.readers.push(stem.clone()));
        ReadGuard { shared, stem }
    }
}

impl Drop for ReadGuard {
    fn drop(&mut self) {
        self.shared.enter("remove a reader", |state| {
            let readers = &mut state.old.readers;
            if let Some(at) = readers.iter().position(|read| *read == self.stem) {
                readers.swap_remove(at);
            }
        });
    }
}
