//! The files that a restart needs, and how to tell that one of them is lost.

use std::io::{self, SeekFrom};

use biglock_raft::Position;

use crate::disk::files::{FileId, Folder, is_missing};
use crate::disk::identity;
use crate::disk::log::record::{HEADER, Header};
use crate::disk::log::segment::{self, PRELUDE, Segment};
use crate::disk::snapshot::format::{self, COMPLETE};

/// What has happened to a lost file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    Deleted,
    /// The name exists, but leads to an empty, shorter or different file.
    Replaced,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum NeededFile {
    Segment(NeededSegment),
    Snapshot(Position),
    Identity,
}

impl NeededFile {
    pub(super) fn name(&self) -> String {
        match self {
            NeededFile::Segment(needed) => segment::name(needed.first),
            NeededFile::Snapshot(last) => format::name(*last, COMPLETE),
            NeededFile::Identity => identity::FILE.into(),
        }
    }

    /// Looks at the file, and returns `None` if it is intact. An error proves nothing either way.
    pub(crate) fn find_loss(&self, folder: &dyn Folder) -> io::Result<Option<Loss>> {
        let is_intact = match self {
            NeededFile::Segment(needed) => needed.is_intact(folder),
            _ => folder.length_of(&self.name()).map(|length| length > 0),
        };
        match is_intact {
            Ok(true) => Ok(None),
            Ok(false) => Ok(Some(Loss::Replaced)),
            Err(error) if is_missing(&error) => Ok(Some(Loss::Deleted)),
            Err(error) => Err(error),
        }
    }
}

/// What a segment's file must look like, as of the last durable write.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NeededSegment {
    pub(super) first: u64,
    salt: u32,
    min_length: u64,
    /// `None` once the storage has closed the file. Some file systems keep an inode number only
    /// while the file is open.
    pub(super) file_id: Option<FileId>,
    /// The offset of the last record. If this is `None`, only the file's length is checked.
    pub(super) last_record: Option<u64>,
    /// The value of `last_record` at the previous check.
    pub(super) checked_record: Option<u64>,
    /// The loss that a check has found. It counts even if the file comes back, because the check
    /// reads too little of the file to prove it complete.
    pub(super) loss: Option<Loss>,
}

impl NeededSegment {
    pub(crate) fn active(segment: &Segment) -> NeededSegment {
        NeededSegment {
            first: segment.first,
            salt: segment.salt,
            min_length: segment.end,
            file_id: segment.file_id,
            last_record: Some(segment.last_record),
            ..NeededSegment::default()
        }
    }

    /// A segment that was already complete when the storage was opened. It must not be empty.
    pub(crate) fn older(first: u64) -> NeededSegment {
        NeededSegment {
            first,
            min_length: 1,
            ..NeededSegment::default()
        }
    }

    pub(super) fn is_same_segment(&self, other: &NeededSegment) -> bool {
        (self.first, self.salt) == (other.first, other.salt)
    }

    /// Whether the segment's name still leads to the file that the storage has written.
    ///
    /// If a file is emptied or overwritten in place, the next write restores its length and its
    /// last record. So this also looks for the first record, and for the previously checked one.
    fn is_intact(&self, folder: &dyn Folder) -> io::Result<bool> {
        let name = segment::name(self.first);
        let Some(last_record) = self.last_record else {
            return Ok(folder.length_of(&name)? >= self.min_length);
        };
        let mut file = folder.open(&name)?;
        let ids = file.id().zip(self.file_id);
        if ids.is_some_and(|(found, own)| found != own) || file.length()? < self.min_length {
            return Ok(false);
        }
        let offsets = [PRELUDE as u64, last_record];
        for offset in offsets.into_iter().chain(self.checked_record) {
            let mut header = [0; HEADER];
            file.seek(SeekFrom::Start(offset))?;
            file.read_exact(&mut header)?;
            if Header::read(self.salt, &header).is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
