//! Deletes, truncates, extends and copies large files in small steps.
//!
//! A file system can take longer than an election timeout to free a gigabyte, and log fsyncs stall
//! in the meantime. A large file is therefore unlinked while it is open, and then truncated step by
//! step.

use std::io::{self, SeekFrom};

use super::pace::Pacer;
use crate::disk::files::{Directory, File, ignore_missing};
use crate::disk::shared::Shared;

/// How many normal steps one [`Step::CatchUp`] replaces. The factor does not grow with the
/// backlog, because a much larger step could outlast an election timeout. Obsolete files can
/// therefore still pile up if, during each such step, the log and the snapshots grow by more than
/// the step frees (16 MiB by default).
const CATCH_UP_FACTOR: u64 = 16;

/// How much of a file one truncation frees.
#[derive(Clone, Copy)]
pub(crate) enum Step {
    /// `Sizes::freed` bytes, which hardly delays the log.
    Normal,
    /// A larger step, for a deletion that has fallen behind the log.
    CatchUp,
}

/// An open file that is being truncated step by step.
pub(crate) struct Shrinking {
    file: Box<dyn File>,
    left: u64,
    pacer: Pacer,
}

impl Shrinking {
    /// Truncates the file by one step, and returns it if more steps are needed. After the last step
    /// or an error, closes the file, so that the OS frees the rest.
    pub(crate) fn free_part(mut self, shared: &Shared, step: Step) -> Option<Shrinking> {
        let last_part = shared.sizes.freed;
        self.cut_part(shared, step, last_part).ok()?;
        (self.left > last_part).then_some(self)
    }

    /// Truncates the file by one step, but not below length `min`.
    fn cut_part(&mut self, shared: &Shared, step: Step, min: u64) -> io::Result<()> {
        let part = match step {
            Step::Normal => shared.sizes.freed,
            Step::CatchUp => shared.sizes.freed.saturating_mul(CATCH_UP_FACTOR),
        };
        self.left = min.max(self.left.saturating_sub(part));
        shared.run_paced(&mut self.pacer, part, || {
            self.file.shorten(self.left)?;
            self.file.sync()
        })
    }
}

/// Unlinks a file, and returns it still open if the caller should truncate it gradually. Returns
/// `None` if the file is small, has other hard links or is being read; the OS then frees it when
/// the last reference goes away.
///
/// # Errors
/// If the file exists, but cannot be unlinked.
pub(crate) fn unlink(shared: &Shared, name: &str) -> io::Result<Option<Shrinking>> {
    let file = shared.dir.open(name);
    ignore_missing(shared.dir.remove(name))?;
    // Unlinking comes before the `is_read` check below, so that no new reader can open the file
    // after that check.
    let Ok(mut file) = file else {
        return Ok(None);
    };
    let left = file.length().unwrap_or(0);
    let is_read = || shared.enter("check for readers", |state| state.old.is_read(name));
    // Never truncate a file with other hard links, which may belong to a copy of the directory.
    if left <= shared.sizes.freed || is_read() || file.names() > 0 {
        return Ok(None);
    }
    let pacer = shared.pacer();
    Ok(Some(Shrinking { file, left, pacer }))
}

/// Deletes a file, truncating it gradually if it is large.
pub(crate) fn remove(shared: &Shared, name: &str) -> io::Result<()> {
    free(shared, unlink(shared, name)?);
    Ok(())
}

/// Like [`remove`], for a file whose name says that it is complete. Fsyncs the directory before
/// truncating, so that a power failure cannot bring half of the file back under that name.
pub(crate) fn remove_complete(shared: &Shared, name: &str) -> io::Result<()> {
    let mut rest = None;
    shared.rename_durably(|| unlink(shared, name).map(|file| rest = file))??;
    free(shared, rest);
    Ok(())
}

fn free(shared: &Shared, mut rest: Option<Shrinking>) {
    while let Some(file) = rest {
        rest = file.free_part(shared, Step::Normal);
    }
}

/// Truncates the file to `length` in throttled steps, and returns it.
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
        shrinking.cut_part(shared, Step::Normal, length)?;
    }
    Ok(shrinking.file)
}

/// Warns that obsolete files could not be deleted. The next startup tries again.
pub(crate) fn report(dir: &dyn Directory, error: &io::Error) {
    let (dir, error) = (dir.path(""), crate::write_access::explain(error));
    // Keep this tracing target stable, because users' log filters refer to it.
    tracing::warn!(
        target: "biglock::storage::disk::removal",
        "can't delete old files in {}: {error}", dir.display()
    );
}

/// The zeros that `extend` writes and fsyncs in each step.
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

/// Copies an open file to a new file with this name, and fsyncs the copy.
pub(crate) fn copy(shared: &Shared, from: &mut dyn File, name: &str) -> io::Result<()> {
    let (mut to, length) = (shared.dir.create(name)?, from.length()?);
    let (mut pacer, mut buffer) = (shared.pacer(), vec![0; ZEROS.len()]);
    from.seek(SeekFrom::Start(0))?;
    for offset in (0..length).step_by(buffer.len()) {
        let part = (length - offset).min(buffer.len() as u64);
        let bytes = &mut buffer[..part as usize];
        from.read_exact(bytes)?;
        shared.run_paced(&mut pacer, part, || {
            to.write_all(bytes)?;
            to.sync()
        })?;
    }
    Ok(())
}
