//! The files that a restart needs, and how to tell that one of them is lost.

use std::io::{self, SeekFrom};

use biglock_raft::Position;

use crate::SnapshotStore;
use crate::disk::files::{Directory, FileId, is_missing};
use crate::disk::identity::{self, Fingerprint};
use crate::disk::log::record::{HEADER, Header};
use crate::disk::log::segment::{self, PRELUDE, Segment};
use crate::disk::shared::Shared;
use crate::disk::snapshot::format::{self, COMPLETE};
use crate::disk::snapshot::store::Snapshots;

/// What has happened to a lost file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    Deleted,
    /// The name does not lead to the expected content, as with an emptied or different file.
    Replaced,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum NeededFile {
    Segment(NeededSegment),
    Snapshot(Position),
    Identity(Fingerprint),
}

impl NeededFile {
    pub(super) fn name(&self) -> String {
        match self {
            NeededFile::Segment(needed) => segment::name(needed.first),
            NeededFile::Snapshot(last) => format::name(*last, COMPLETE),
            NeededFile::Identity(_) => identity::FILE.into(),
        }
    }

    /// Looks at the file, and returns `None` if it is intact. An error proves nothing either way.
    pub(super) fn find_loss(&self, dir: &dyn Directory) -> io::Result<Option<Loss>> {
        let is_intact = match self {
            NeededFile::Segment(needed) => needed.is_intact(dir),
            _ => dir.length_of(&self.name()).map(|length| length > 0),
        };
        loss_unless(is_intact)
    }

    /// Like `find_loss`, but also reads the identity, or the beginning of the snapshot. This finds
    /// a different identity, and a file that was cut short, or emptied while it was written. The
    /// routine check does not open these files, because on Windows it would have to wait for a
    /// program that is copying them.
    ///
    /// An identity that the storage is updating also counts as different, until the update is
    /// durable. A warning about another file can then last that much longer, and name the identity.
    pub(crate) fn find_loss_by_reading(&self, shared: &Shared) -> io::Result<Option<Loss>> {
        match self {
            NeededFile::Segment(_) => self.find_loss(&*shared.dir),
            NeededFile::Snapshot(last) => {
                let opened = Snapshots::new(shared).open(*last);
                loss_unless(Ok(opened.is_ok_and(|mut data| data.read(&mut [0]).is_ok())))
            }
            NeededFile::Identity(expected) => {
                loss_unless(identity::is_intact(&*shared.dir, *expected))
            }
        }
    }
}

fn loss_unless(is_intact: io::Result<bool>) -> io::Result<Option<Loss>> {
    match is_intact {
        Ok(true) => Ok(None),
        Ok(false) => Ok(Some(Loss::Replaced)),
        Err(error) if is_missing(&error) => Ok(Some(Loss::Deleted)),
        Err(error) => Err(error),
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
    /// Whether the file was intact when it was last looked at, and no check has found a loss since.
    pub(super) was_found: bool,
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

    /// A segment that was already complete when the storage was opened. It must not shrink.
    pub(crate) fn older(dir: &dyn Directory, first: u64) -> NeededSegment {
        NeededSegment {
            first,
            min_length: dir.length_of(&segment::name(first)).unwrap_or(1),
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
    fn is_intact(&self, dir: &dyn Directory) -> io::Result<bool> {
        let name = segment::name(self.first);
        let Some(last_record) = self.last_record else {
            return Ok(dir.length_of(&name)? >= self.min_length);
        };
        let mut file = dir.open(&name)?;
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
