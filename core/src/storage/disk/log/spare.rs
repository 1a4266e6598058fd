//! The file for the next segment, which a thread prepares while the log is busy.
//!
//! To make a file longer, a sync has to wait for the journal of the file system. That takes long
//! while a snapshot is written. So the next segment gets the file of an old one. If there is none, a
//! new file is filled with zeros, which are durable before it is needed.

use std::io::{self, SeekFrom};

use super::files::{File, Folder};
use super::pace::{Growth, Parts};
use super::reserve::{self, Kind};
use super::shared::Shared;

/// The name of the prepared file.
pub(super) const NAME: &str = "log.next";

/// So many zeros are written at once, and are durable before the next ones.
static ZEROS: [u8; 256 << 10] = [0; 256 << 10];

/// The last segment has room for half of the next one. It must not be full before that is prepared.
const GROWTH: Growth = Growth { least: 0, part: 2 };

/// A file whose blocks are all allocated and written.
#[derive(Debug)]
pub(super) struct Prepared {
    pub(super) file: Box<dyn File>,
    pub(super) length: u64,
    /// Whether it contains an old segment. Otherwise it contains zeros.
    pub(super) was_used: bool,
}

/// The state of the file for the next segment.
#[derive(Debug, Default)]
pub(super) enum Spare {
    #[default]
    Absent,
    /// The background thread prepares it, with this length. Until then the last segment grows.
    Requested(u64),
    Ready(Prepared),
    /// It could not be prepared. The next attempt follows when a segment is full.
    Failed,
}

impl Spare {
    /// Requests a file of this length, unless there is one. The previous file must have lost the
    /// [name](NAME).
    pub(super) fn request(&mut self, length: u64) {
        if matches!(self, Spare::Absent) {
            *self = Spare::Requested(length);
        }
    }

    /// The length of the file that is requested and not ready yet.
    pub(super) fn requested(&self) -> Option<u64> {
        match self {
            Spare::Requested(length) => Some(*length),
            _ => None,
        }
    }

    /// Takes the prepared file, if there is one.
    pub(super) fn take(&mut self) -> Option<Prepared> {
        match std::mem::take(self) {
            Spare::Ready(prepared) => Some(prepared),
            Spare::Absent | Spare::Failed => None,
            other @ Spare::Requested(_) => {
                *self = other;
                None
            }
        }
    }
}

/// Prepares a file of at least this length.
pub(super) fn prepare(shared: &Shared, length: u64) {
    let spare = match create(shared, length) {
        Ok(prepared) => Spare::Ready(prepared),
        // A write of the log will fail too, and has a caller that can report it.
        Err(error) => {
            tracing::debug!("can't prepare the next file of the log: {error}");
            delete(&*shared.folder);
            Spare::Failed
        }
    };
    shared.enter("offer the next segment", |state| state.spare = spare);
}

fn create(shared: &Shared, length: u64) -> io::Result<Prepared> {
    let mut file = match reserve::recycle(shared, Kind::Segment, NAME) {
        Some(file) => file,
        None => shared.folder.create(NAME)?,
    };
    // The zeros follow what it has.
    let used = file.length()?;
    file.seek(SeekFrom::Start(used))?;
    let mut parts = Parts::new(shared).with_growth(GROWTH);
    let mut left = length.saturating_sub(used);
    while left > 0 {
        let part = left.min(ZEROS.len() as u64);
        parts.run(part, || {
            file.write_all(&ZEROS[..part as usize])?;
            file.sync()
        })?;
        left -= part;
    }
    Ok(Prepared {
        file,
        length: length.max(used),
        was_used: used > 0,
    })
}

/// Deletes a file that was prepared and not used.
pub(super) fn delete(folder: &dyn Folder) {
    let _ = folder.remove(NAME);
}
