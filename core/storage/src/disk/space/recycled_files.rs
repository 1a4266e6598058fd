//! The list of the old files that wait to be [recycled](super::recycling), and of their readers.
//!
//! A file stays in the list, and keeps its name, for as long as it is read. So the log can find it
//! on a [full disk](super::shortage).

/// Files are kept if the log will grow by more than their length in so many seconds.
const KEEP_SECONDS: f64 = 300.0;

/// The part of a file's name that stays when the file becomes old.
pub(super) fn stem(name: &str) -> &str {
    name.split('.').next().unwrap_or(name)
}

/// What a file contained, and what it can contain again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Segment,
    Snapshot,
}

impl Kind {
    pub(super) fn of(name: &str) -> Kind {
        if name.starts_with("log-") {
            Kind::Segment
        } else {
            Kind::Snapshot
        }
    }
}

/// An old file.
#[derive(Debug)]
pub(crate) struct RecycledFile {
    pub(super) name: String,
    pub(super) length: u64,
}

/// The old files in a node's folder.
#[derive(Debug, Default)]
pub(crate) struct RecycledFiles {
    /// In the order in which they became old.
    pub(super) held: Vec<RecycledFile>,
    /// For each reader of a snapshot, the name of its file without the ending.
    pub(super) readers: Vec<String>,
}

impl RecycledFiles {
    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Whether a reader may have this file open. If the file has lost its name, no further one can
    /// follow.
    pub(crate) fn is_read(&self, name: &str) -> bool {
        self.readers.iter().any(|read| read == stem(name))
    }

    /// The files without a reader, and their places in the list.
    fn unread(&self) -> impl Iterator<Item = (usize, &RecycledFile)> {
        let all = self.held.iter().enumerate();
        all.filter(|(_, old)| !self.is_read(&old.name))
    }

    /// Takes a file, unless a log that grows by `rate` bytes a second will need all of them soon.
    pub(crate) fn take_unneeded(&mut self, rate: f64) -> Option<RecycledFile> {
        let length: u64 = self.unread().map(|(_, old)| old.length).sum();
        let (last, _) = self.unread().last()?;
        let is_needed = length > 0 && rate * KEEP_SECONDS > length as f64;
        (!is_needed).then(|| self.held.remove(last))
    }

    pub(super) fn take(&mut self, kind: Kind) -> Option<RecycledFile> {
        let (at, _) = self.unread().find(|(_, old)| Kind::of(&old.name) == kind)?;
        Some(self.held.remove(at))
    }

    /// Takes all files without a reader.
    pub(super) fn take_all(&mut self) -> Vec<RecycledFile> {
        let held = std::mem::take(&mut self.held).into_iter();
        let (read, unread) = held.partition(|old| self.is_read(&old.name));
        self.held = read;
        unread
    }

    /// Forgets all files, because the log deletes them.
    pub(crate) fn clear(&mut self) {
        self.held.clear();
    }

    /// Adds a file. One snapshot is enough, so this returns the name of the one before.
    pub(super) fn add(&mut self, name: String, length: u64) -> Option<String> {
        let surplus = match Kind::of(&name) {
            Kind::Snapshot => self.take(Kind::Snapshot),
            Kind::Segment => None,
        };
        self.held.push(RecycledFile { name, length });
        surplus.map(|old| old.name)
    }
}
