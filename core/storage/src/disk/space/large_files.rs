//! Deletes, shortens and extends large files, in parts.
//!
//! A file system can need longer than an election timeout to free a gigabyte, and no sync of the
//! log is durable meanwhile. So a file loses its name at once, and its blocks in parts.

use std::io::{self, SeekFrom};

use super::pace::Pacer;
use crate::disk::files::{File, Folder};
use crate::disk::shared::Shared;

/// A file that is freed in parts.
pub(crate) struct Shrinking {
    file: Box<dyn File>,
    left: u64,
    pacer: Pacer,
}

impl Shrinking {
    /// Frees a part. Returns the rest, unless the system is to free it at once.
    pub(crate) fn free_part(mut self, shared: &Shared) -> Option<Shrinking> {
        let last_part = shared.sizes.freed;
        self.cut_part(shared, last_part).ok()?;
        (self.left > last_part).then_some(self)
    }

    /// Shortens the file by one part, but not below `min`.
    fn cut_part(&mut self, shared: &Shared, min: u64) -> io::Result<()> {
        let part = shared.sizes.freed;
        self.left = min.max(self.left.saturating_sub(part));
        shared.run_paced(&mut self.pacer, part, || {
            self.file.shorten(self.left)?;
            self.file.sync()
        })
    }
}

/// Removes the name of a file. Returns the file if it is to be freed in parts. If a reader has it
/// open, the system frees it after the last one.
///
/// # Errors
/// If the file keeps its name.
pub(crate) fn unlink(shared: &Shared, name: &str) -> io::Result<Option<Shrinking>> {
    let file = shared.folder.open(name);
    shared.folder.remove(name)?;
    // Now nothing else can open it.
    let Ok(mut file) = file else {
        return Ok(None);
    };
    let left = file.length().unwrap_or(0);
    let is_read = || shared.enter("check for readers", |state| state.old.is_read(name));
    // A copy of the folder may consist of hard links to its files.
    if left <= shared.sizes.freed || is_read() || file.names() > 0 {
        return Ok(None);
    }
    let pacer = shared.pacer();
    Ok(Some(Shrinking { file, left, pacer }))
}

/// Deletes a file, with all its parts.
pub(crate) fn remove(shared: &Shared, name: &str) -> io::Result<()> {
    let mut rest = unlink(shared, name)?;
    while let Some(file) = rest {
        rest = file.free_part(shared);
    }
    Ok(())
}

/// Removes everything from this offset on, and returns the file.
pub(crate) fn shorten(
    shared: &Shared,
    mut file: Box<dyn File>,
    length: u64,
) -> io::Result<Box<dyn File>> {
    let left = file.length()?;
    if left <= length {
        return Ok(file);
    }
    let pacer = shared.pacer();
    let mut shrinking = Shrinking { file, left, pacer };
    while shrinking.left > length {
        shrinking.cut_part(shared, length)?;
    }
    Ok(shrinking.file)
}

/// Logs that old files stay. They are deleted when the folder is opened again.
pub(crate) fn report(folder: &dyn Folder, error: &io::Error) {
    let folder = folder.path("");
    // Users filter by this target.
    tracing::warn!(
        target: "biglock::storage::disk::removal",
        "can't delete old files in {}: {error}", folder.display()
    );
}

/// So many zeros are written at once, and are durable before the next ones.
static ZEROS: [u8; 256 << 10] = [0; 256 << 10];

/// Appends zeros to a file that is shorter than `length`.
pub(crate) fn extend(
    shared: &Shared,
    file: &mut dyn File,
    length: u64,
    pacer: &mut Pacer,
) -> io::Result<()> {
    let used = file.length()?;
    file.seek(SeekFrom::Start(used))?;
    for offset in (used..length).step_by(ZEROS.len()) {
        let part = (length - offset).min(ZEROS.len() as u64);
        shared.run_paced(pacer, part, || {
            file.write_all(&ZEROS[..part as usize])?;
            file.sync()
        })?;
    }
    Ok(())
}
