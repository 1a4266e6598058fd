//! Old files that the next ones overwrite.
//!
//! A file system has much to do when it frees one file and allocates another, and so has a disk to
//! which it reports freed blocks. Syncs of the log wait for that, some of them longer than an
//! election timeout. So while the log is busy, the next segment and the next snapshot get the files
//! of old ones. The old files are freed when the log is idle, or when the storage closes.
//!
//! After a crash, no name leads to a file that was overwritten: a file is renamed durably before
//! that. And no old content is taken for new: the records of each segment have their own seal, and a
//! snapshot gets its final name when all of it was written.

use std::io;

use super::files::{File, Folder};
use super::shared::Shared;

/// The end of the name of an old file.
const OLD: &str = ".old";
/// That of a file that is in use.
const USED: &str = ".biglock";

/// Files are kept if the log will grow by more than their length in so many seconds.
const KEPT: f64 = 300.0;

/// Deletes all old files. The names of those that an earlier process left may not be durable: after
/// a crash, such a file could be a segment again. So it must not be overwritten.
pub(super) fn delete_all(folder: &dyn Folder) -> io::Result<()> {
    let names = folder.names()?;
    let mut old = names.iter().filter(|name| {
        name.ends_with(OLD) && (name.starts_with("log-") || name.starts_with("snapshot-"))
    });
    old.try_for_each(|name| folder.remove(name))
}

/// The part of a file's name that stays when the file becomes old.
fn stem(name: &str) -> &str {
    name.split('.').next().unwrap_or(name)
}

/// What a file contained, and what it can contain again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Segment,
    Snapshot,
}

impl Kind {
    fn of(name: &str) -> Kind {
        match name.starts_with("log-") {
            true => Kind::Segment,
            false => Kind::Snapshot,
        }
    }
}

/// A file of the reserve.
#[derive(Debug)]
pub(super) struct Old {
    name: String,
    length: u64,
    /// Whether a reader may have it open. Set when it is taken from the reserve.
    is_read: bool,
}

/// The old files in a node's folder.
#[derive(Debug, Default)]
pub(super) struct RecycledFiles {
    /// In the order in which they became old.
    held: Vec<Old>,
    /// For each reader of a snapshot, the name of its file without the ending.
    readers: Vec<String>,
}

impl RecycledFiles {
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Whether a reader may have this file open. If the file has lost its name, no further one can
    /// follow.
    pub(super) fn is_read(&self, name: &str) -> bool {
        self.readers.iter().any(|read| read == stem(name))
    }

    /// Takes a file, unless a log that grows by `rate` bytes a second will need all of them soon.
    pub(super) fn take_unneeded(&mut self, rate: f64) -> Option<Old> {
        let length: u64 = self.held.iter().map(|old| old.length).sum();
        let last = self.held.len().checked_sub(1)?;
        let is_needed = length > 0 && rate * KEPT > length as f64;
        (!is_needed).then(|| self.take_at(last))
    }

    fn take(&mut self, kind: Kind) -> Option<Old> {
        let at = self
            .held
            .iter()
            .position(|old| Kind::of(&old.name) == kind)?;
        Some(self.take_at(at))
    }

    fn take_at(&mut self, at: usize) -> Old {
        let old = self.held.remove(at);
        let is_read = self.is_read(&old.name);
        Old { is_read, ..old }
    }

    /// Adds a file. One snapshot is enough, so this returns the name of the one before.
    fn add(&mut self, name: String, length: u64) -> Option<String> {
        let surplus = match Kind::of(&name) {
            Kind::Snapshot => self.take(Kind::Snapshot),
            Kind::Segment => None,
        };
        self.held.push(Old {
            name,
            length,
            is_read: false,
        });
        surplus.map(|old| old.name)
    }
}

/// As long as this value exists, the file of a snapshot is not changed.
#[derive(Debug)]
pub(super) struct Reading {
    pub(super) shared: Shared,
    stem: String,
}

impl Reading {
    /// Call this before the file is opened.
    pub(super) fn begin(shared: &Shared, name: &str) -> Reading {
        let (shared, stem) = (shared.clone(), stem(name).to_owned());
        shared.enter("add a reader", |state| {
            state.reserve.readers.push(stem.clone())
        });
        Reading { shared, stem }
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.shared.enter("remove a reader", |state| {
            let readers = &mut state.reserve.readers;
            if let Some(at) = readers.iter().position(|read| *read == self.stem) {
                readers.swap_remove(at);
            }
        });
    }
}

/// Adds files that the storage no longer needs to the reserve. Returns those that the caller is to
/// delete: segments that are too long, and all snapshots but one.
///
/// # Errors
/// If one of them may keep its name.
pub(super) fn keep(shared: &Shared, names: Vec<String>) -> io::Result<Vec<String>> {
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
            surplus.extend(state.reserve.add(name, length));
        }
    });
    Ok(surplus)
}

/// Gives an old file a new name. The caller overwrites its content.
pub(super) fn recycle(shared: &Shared, kind: Kind, name: &str) -> Option<Box<dyn File>> {
    let old = shared.enter("take an old file", |state| state.reserve.take(kind))?;
    let file = shared.folder.open(&old.name).ok()?;
    // A copy of the folder may consist of hard links to its files.
    if old.is_read || file.names() > 1 {
        // The system frees it when nothing uses it any more.
        let _ = shared.folder.remove(&old.name);
        return None;
    }
    shared.folder.rename(&old.name, name).ok()?;
    Some(file)
}

/// Frees the end of a file, and returns the rest to the reserve.
pub(super) fn free_part(shared: &Shared, mut old: Old) -> io::Result<()> {
    let part = shared.sizes.freed_when_idle;
    let mut file = shared.folder.open(&old.name)?;
    if old.length <= part || old.is_read || file.names() > 1 {
        return shared.folder.remove(&old.name);
    }
    old.length -= part;
    file.shorten(old.length)?;
    file.sync()?;
    shared.enter("return an old file", |state| state.reserve.held.push(old));
    Ok(())
}
