//! The file for the next segment, which a thread prepares while the log is busy.
//!
//! To make a file longer, a sync has to wait for the journal of the file system. That takes long
//! while a snapshot is written. So the next segment gets the file of an old one. If there is none,
//! a new file is filled with zeros, which are durable before it is needed.

use crate::disk::files::File;

/// The name of the prepared file.
pub(crate) const NAME: &str = "log.next";

/// A file whose blocks are all allocated and written.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub(crate) file: Box<dyn File>,
    pub(crate) length: u64,
    /// Whether it contains an old segment. Otherwise it contains zeros.
    pub(crate) was_used: bool,
}

/// The state of the file for the next segment.
#[derive(Debug, Default)]
pub(crate) enum Spare {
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
    pub(crate) fn request(&mut self, length: u64) {
        if matches!(self, Spare::Absent) {
            *self = Spare::Requested(length);
        }
    }

    /// The length of the file that is requested and not ready yet.
    pub(crate) fn requested(&self) -> Option<u64> {
        match self {
            Spare::Requested(length) => Some(*length),
            _ => None,
        }
    }

    /// Takes the prepared file, if there is one.
    pub(crate) fn take(&mut self) -> Option<Prepared> {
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
