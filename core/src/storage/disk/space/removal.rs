//! Deletes large files.
//!
//! A file system can need longer than an election timeout to free a gigabyte, and no sync of the
//! log is durable meanwhile. So a file loses its name at once, and its blocks in parts.

use std::io;

use super::files::{File, Folder};
use super::pace::Parts;
use super::shared::Shared;

/// A file that has lost its name, and still has its blocks.
pub(super) struct Shrinking {
    file: Box<dyn File>,
    left: u64,
    parts: Parts,
}

impl Shrinking {
    /// Frees a part. Returns the rest, unless the system is to free it at once.
    pub(super) fn free_part(mut self) -> Option<Shrinking> {
        let last_part = self.parts.shared.sizes.freed;
        self.left = cut_part(&mut *self.file, self.left, last_part, &mut self.parts).ok()?;
        (self.left > last_part).then_some(self)
    }
}

/// Removes the name of a file. Returns the file if it is to be freed in parts. If a reader has it
/// open, the system frees it after the last one.
///
/// # Errors
/// If the file keeps its name.
pub(super) fn unlink(shared: &Shared, name: &str) -> io::Result<Option<Shrinking>> {
    let file = shared.folder.open(name);
    shared.folder.remove(name)?;
    // Now nothing else can open it.
    let Ok(mut file) = file else {
        return Ok(None);
    };
    let left = file.length().unwrap_or(0);
    let is_read = || shared.enter("check for readers", |state| state.reserve.is_read(name));
    // A copy of the folder may consist of hard links to its files.
    if left <= shared.sizes.freed || is_read() || file.names() > 0 {
        return Ok(None);
    }
    let parts = Parts::new(shared);
    Ok(Some(Shrinking { file, left, parts }))
}

/// Deletes a file, with all its parts.
pub(super) fn remove(shared: &Shared, name: &str) -> io::Result<()> {
    let mut rest = unlink(shared, name)?;
    while let Some(file) = rest {
        rest = file.free_part();
    }
    Ok(())
}

/// Removes everything from this offset on.
pub(super) fn shorten(shared: &Shared, file: &mut dyn File, length: u64) -> io::Result<()> {
    let mut left = file.length()?;
    let mut parts = None;
    while left > length {
        let parts = parts.get_or_insert_with(|| Parts::new(shared));
        left = cut_part(file, left, length, parts)?;
    }
    Ok(())
}

/// Shortens a file of this `length` by one part, but not below `least`. Returns its new length.
fn cut_part(file: &mut dyn File, length: u64, least: u64, parts: &mut Parts) -> io::Result<u64> {
    let part = parts.shared.sizes.freed;
    let left = least.max(length.saturating_sub(part));
    parts.run(part, || file.shorten(left).and_then(|()| file.sync()))?;
    Ok(left)
}

/// Logs that old files stay. They are deleted when the folder is opened again.
pub(super) fn report(folder: &dyn Folder, error: &io::Error) {
    let folder = folder.path("");
    tracing::warn!("can't delete old files in {}: {error}", folder.display());
}

#[cfg(all(test, unix))]
mod tests {
    use std::fs;

    use super::*;
    use crate::storage::disk::files::RealFolder;
    use crate::storage::disk::tests::shared;

    /// Programs for backups create hard links instead of copies.
    #[test]
    fn a_hard_link_to_a_deleted_file_keeps_its_content() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = RealFolder::make(&temporary.path().join("data")).unwrap();
        let (file, link) = (folder.path("log"), temporary.path().join("copy"));
        let shared = shared(folder);
        let content = vec![7; 3 * shared.sizes.freed as usize];
        fs::write(&file, &content).unwrap();
        fs::hard_link(&file, &link).unwrap();
        remove(&shared, "log").unwrap();
        assert!(!file.exists() && fs::read(link).unwrap() == content);
    }
}
