//! The segments of the log: files of consecutive records.
//!
//! | bytes | content |
//! |---|---|
//! | 11 | `biglock-log` |
//! | 1 | the version of the format |
//! | 4 | the salt, a random number; odd in a file that was another segment before |
//! | | a record with the [`State`] before the first write of this segment |
//! | | a record for each write |
//! | | zeros, or what an earlier segment left |
//!
//! A segment is named by its first write, and ends where the next segment begins. Records behind
//! that are no longer valid, and neither are those of another salt.
//!
//! Each byte of the file was written before, not only reserved. So a record overwrites blocks that
//! the file system has already recorded, and a sync has to write nothing but the record itself.

use std::io::{self, Read};

use biglock_base::codec;
use biglock_raft::{NodeId, Position};

use super::record::{self, HEADER};
use super::state::{Change, State};
use crate::StorageError;
use crate::disk::error::{damaged, other_owner, refused, truncated, unknown_format, unreadable};
use crate::disk::files::{File, Folder};
use crate::error::means_no_room;

/// The version of all files. The versions 1 to 3 are databases of redb.
pub(crate) const VERSION: u8 = 4;

const MAGIC: &[u8; 11] = b"biglock-log";
const PRELUDE: usize = MAGIC.len() + 1 + 4;

/// The file grows by its own length, but by at least and at most this much.
const GROWTH: std::ops::RangeInclusive<u64> = 4 << 10..=1 << 20;

const ZEROS: &[u8] = &[0; 64 << 10];

/// The size of the pages in which systems cache files.
const PAGE: u64 = 4 << 10;

/// The name of a segment that is being created. It gets its final name when it is durable.
pub(crate) const UNFINISHED: &str = "log.new";

/// The name of the segment that begins with this write.
pub(crate) fn name(first: u64) -> String {
    format!("log-{first:012}.biglock")
}

/// The first write of a segment, from its name.
fn first_write(file: &str) -> Option<u64> {
    let first = file.strip_prefix("log-")?.strip_suffix(".biglock")?;
    first.parse().ok().filter(|first| name(*first) == file)
}

/// The first writes of all segments, in order.
pub(crate) fn list(folder: &dyn Folder) -> Result<Vec<u64>, StorageError> {
    let names = folder.names().map_err(unreadable(&folder.path("")))?;
    let mut segments: Vec<u64> = names.iter().filter_map(|name| first_write(name)).collect();
    segments.sort_unstable();
    Ok(segments)
}

/// The segment to which the storage appends.
#[derive(Debug)]
pub(crate) struct Segment {
    file: Box<dyn File>,
    /// The number of its first write.
    pub(crate) first: u64,
    /// The latest snapshot before that.
    pub(crate) snapshot: Position,
    pub(crate) salt: u32,
    /// The end of the last record.
    pub(crate) end: u64,
    /// The length of the file.
    pub(crate) length: u64,
    /// The name of the file until the segment is [finished](Segment::finish).
    unfinished: &'static str,
}

impl Segment {
    /// Begins a segment that continues after `state`, in the `prepared` file or in a new one. It
    /// counts from [`finish`](Segment::finish) on.
    pub(crate) fn begin(
        folder: &dyn Folder,
        prepared: Option<Prepared>,
        state: &State,
    ) -> io::Result<Segment> {
        let (file, length, unfinished) = match prepared {
            Some(spare) => (spare.file, spare.length, SPARE),
            None => (folder.create(UNFINISHED)?, 0, UNFINISHED),
        };
        let salt = folder.random()? as u32 & !1;
        let mut bytes = MAGIC.to_vec();
        bytes.push(VERSION);
        bytes.extend(salt.to_be_bytes());
        record::append(&mut bytes, salt, state.now.writes, state);
        let mut segment = Segment {
            file,
            first: state.now.writes + 1,
            snapshot: state.now.snapshot,
            salt,
            end: 0,
            length,
            unfinished,
        };
        segment.put(&bytes)?;
        Ok(segment)
    }

    /// Creates a durable segment with these `changes` after `state`. Also returns the offset of its
    /// first record.
    pub(crate) fn create(
        folder: &dyn Folder,
        state: &State,
        changes: &[Change],
    ) -> io::Result<(Segment, u64)> {
        let mut segment = Segment::begin(folder, None, state)?;
        let offset = segment.end;
        for (number, change) in (segment.first..).zip(changes) {
            segment.put(&segment.encode(number, change))?;
        }
        segment.finish(folder)?;
        Ok((segment, offset))
    }

    /// Continues a segment whose last record ends at `end`, with zeros or old records behind it.
    pub(crate) fn resume(
        mut file: Box<dyn File>,
        found: &SegmentStart,
        end: u64,
    ) -> io::Result<Segment> {
        let length = file.length()?;
        Ok(Segment {
            file,
            first: found.first,
            snapshot: found.state.now.snapshot,
            salt: found.salt,
            end,
            length,
            unfinished: UNFINISHED,
        })
    }

    /// Encodes a record for this segment.
    pub(crate) fn encode(&self, number: u64, change: &Change) -> Vec<u8> {
        let mut bytes = Vec::new();
        record::append(&mut bytes, self.salt, number, change);
        bytes
    }

    /// Writes a record. It is durable after the next [`sync`](Segment::sync). Returns its offset.
    /// After an error, another call overwrites what this one has written.
    pub(crate) fn put(&mut self, record: &[u8]) -> io::Result<u64> {
        let (offset, end) = (self.end, self.end + record.len() as u64);
        self.file.write_at(offset, record)?;
        if end > self.length {
            self.length = self.grow(end)?;
        }
        self.end = end;
        Ok(offset)
    }

    /// Writes zeros behind a record that ends the file at `end`, as far as the disk has room.
    /// Returns the new length.
    fn grow(&mut self, end: u64) -> io::Result<u64> {
        let length = end + self.length.clamp(*GROWTH.start(), *GROWTH.end());
        let length = length / PAGE * PAGE;
        let mut left = usize::try_from(length - end).unwrap_or(0);
        while left > 0 {
            let part = &ZEROS[..left.min(ZEROS.len())];
            match self.file.write_all(part) {
                Err(error) if means_no_room(&error) => return self.file.length(),
                written => written?,
            }
            left -= part.len();
        }
        Ok(length)
    }

    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.file.sync()
    }

    /// Whether a record fits without making the file longer.
    pub(crate) fn has_room(&self, record: &[u8]) -> bool {
        self.end + record.len() as u64 <= self.length
    }

    /// Makes a new segment durable, under its final name.
    pub(crate) fn finish(&mut self, folder: &dyn Folder) -> io::Result<()> {
        self.file.sync()?;
        folder.rename(self.unfinished, &name(self.first))?;
        folder.sync()
    }
}

/// The beginning of a segment, as it was read.
#[derive(Debug)]
pub(crate) struct SegmentStart {
    pub(crate) first: u64,
    pub(crate) salt: u32,
    /// The state before its first write.
    pub(crate) state: State,
    /// The offset of the first record.
    pub(crate) begin: u64,
}

/// Reads the beginning of the segment with this first write, and checks that this node can use it.
pub(crate) fn read_start(
    folder: &dyn Folder,
    file: &mut impl Read,
    first: u64,
    id: NodeId,
) -> Result<SegmentStart, StorageError> {
    let path = folder.path(&name(first));
    let mut prelude = [0; PRELUDE];
    file.read_exact(&mut prelude)
        .map_err(truncated(&path, "beginning"))?;
    let (magic, rest) = prelude.split_at(MAGIC.len());
    if magic != MAGIC {
        return Err(damaged(&path, "it does not begin like a log of Biglock"));
    }
    let version = rest[0];
    if version != VERSION {
        let known = format!("formats 1 to {VERSION}");
        return Err(refused(&path, unknown_format(version, &known)));
    }
    let salt = salt(&prelude);
    let record = record::read(file, salt).map_err(unreadable(&path))?;
    let Some((header, payload)) = record else {
        return Err(damaged(&path, "its first record is not whole"));
    };
    let state: State = codec::decode(&payload)
        .map_err(|why| damaged(&path, format!("its first record: {why}")))?;
    if header.number != state.now.writes || header.number + 1 != first {
        let found = header.number.saturating_add(1);
        return Err(damaged(&path, format!("it begins with write {found}")));
    }
    if state.node != id {
        return Err(refused(&path, other_owner(state.node, id)));
    }
    Ok(SegmentStart {
        first,
        salt,
        state,
        begin: (PRELUDE + HEADER + payload.len()) as u64,
    })
}

/// Whether the file of a segment with this salt was another segment before, as releases up to 0.3.1
/// used files again. Then anything but zeros behind the last record is no sign of a crash.
pub(crate) fn was_used(salt: u32) -> bool {
    salt % 2 == 1
}

/// Reads the salt from the beginning of a segment that was checked before.
pub(crate) fn read_salt(file: &mut impl Read) -> io::Result<u32> {
    let mut prelude = [0; PRELUDE];
    file.read_exact(&mut prelude)?;
    Ok(salt(&prelude))
}

fn salt(prelude: &[u8; PRELUDE]) -> u32 {
    let [.., a, b, c, d] = *prelude;
    u32::from_be_bytes([a, b, c, d])
}

/// The name of the prepared file.
pub(crate) const SPARE: &str = "log.next";

/// A file whose blocks are all allocated and written.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub(crate) file: Box<dyn File>,
    pub(crate) length: u64,
}

/// The state of the file for the next segment, which a thread prepares while the log is busy.
///
/// To make a file longer, a sync has to wait for the journal of the file system. That takes long
/// while a snapshot is written. So the next segment gets a file that is filled with zeros, which
/// are durable before it is needed.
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
    /// [name](SPARE).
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
