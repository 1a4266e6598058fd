//! The segments of the log: files of consecutive records.
//!
//! | bytes | content |
//! |---|---|
//! | 11 | `biglock-log` |
//! | 1 | the version of the format |
//! | 4 | the seal, a random number; odd in a file that was another segment before |
//! | | a record with the [`State`] before the first write of this segment |
//! | | a record for each write |
//! | | zeros, or what an earlier segment left |
//!
//! A segment is named by its first write, and ends where the next segment begins. Records behind
//! that are no longer valid, and neither are those of another seal.
//!
//! Each byte of the file was written before, not only reserved. So a record overwrites blocks that
//! the file system has already recorded, and a sync has to write nothing but the record itself.

use std::io::{self, Read};

use super::files::{File, Folder};
use super::problem::{damaged, not_ours, unreadable};
use super::record::{self, HEADER, Header};
use super::spare::{self, Prepared};
use super::state::State;
use crate::StorageError;
use crate::codec;
use crate::raft::{NodeId, Position};

/// The version of all files. The versions 1 to 3 are databases of redb.
pub(super) const VERSION: u8 = 4;

const MAGIC: &[u8; 11] = b"biglock-log";
const PRELUDE: usize = MAGIC.len() + 1 + 4;

/// The file grows by its own length, but by at least and at most this much.
const GROWTH: std::ops::RangeInclusive<u64> = 4 << 10..=1 << 20;

const ZEROS: &[u8] = &[0; 64 << 10];

/// The size of the pages in which systems cache files.
const PAGE: u64 = 4 << 10;

/// The name of a segment that is being created. It gets its final name when it is durable.
pub(super) const UNFINISHED: &str = "log.new";

/// The name of the segment that begins with this write.
pub(super) fn name(first: u64) -> String {
    format!("log-{first:012}.biglock")
}

/// The first write of a segment, from its name.
pub(super) fn first_write(name: &str) -> Option<u64> {
    let first = name.strip_prefix("log-")?.strip_suffix(".biglock")?;
    first
        .parse()
        .ok()
        .filter(|number| self::name(*number) == name)
}

/// The segment to which the storage appends.
#[derive(Debug)]
pub(super) struct Segment {
    file: Box<dyn File>,
    /// The number of its first write.
    pub(super) first: u64,
    /// The latest snapshot before that.
    pub(super) snapshot: Position,
    pub(super) seal: u32,
    /// The end of the last record.
    pub(super) end: u64,
    /// The length of the file.
    pub(super) length: u64,
    /// The name of the file until the segment is [finished](Segment::finish).
    unfinished: &'static str,
}

impl Segment {
    /// Creates a segment that continues after `state`. It counts from [`finish`](Segment::finish)
    /// on.
    pub(super) fn create(folder: &dyn Folder, state: &State) -> io::Result<Segment> {
        let file = folder.create(UNFINISHED)?;
        let new = Prepared {
            file,
            length: 0,
            was_used: false,
        };
        Segment::begin(folder, new, state)
    }

    /// As [`create`](Segment::create), in a file that was prepared.
    pub(super) fn create_in(
        folder: &dyn Folder,
        file: Prepared,
        state: &State,
    ) -> io::Result<Segment> {
        let mut segment = Segment::begin(folder, file, state)?;
        segment.unfinished = spare::NAME;
        Ok(segment)
    }

    fn begin(folder: &dyn Folder, file: Prepared, state: &State) -> io::Result<Segment> {
        let seal = folder.random()? as u32 & !1 | u32::from(file.was_used);
        let mut bytes = MAGIC.to_vec();
        bytes.push(VERSION);
        bytes.extend(seal.to_be_bytes());
        record::append(&mut bytes, seal, state.now.writes, state);
        let mut segment = Segment {
            file: file.file,
            first: state.now.writes + 1,
            snapshot: state.now.snapshot,
            seal,
            end: 0,
            length: file.length,
            unfinished: UNFINISHED,
        };
        segment.put(&mut bytes)?;
        Ok(segment)
    }

    /// Continues a segment whose last record ends at `end`, with zeros or old records behind it.
    pub(super) fn resume(mut file: Box<dyn File>, found: &Opened, end: u64) -> io::Result<Segment> {
        let length = file.length()?;
        Ok(Segment {
            file,
            first: found.first,
            snapshot: found.state.now.snapshot,
            seal: found.seal,
            end,
            length,
            unfinished: UNFINISHED,
        })
    }

    /// Encodes a record for this segment.
    pub(super) fn encode(&self, buffer: &mut Vec<u8>, number: u64, change: &impl serde::Serialize) {
        buffer.clear();
        record::append(buffer, self.seal, number, change);
    }

    /// The zeros to write behind a record that ends at `end`. If it begins a page with old content,
    /// they complete that page. Otherwise the system would have to read it first.
    fn padding(&self, end: u64) -> usize {
        let begins_page = self.end.div_ceil(PAGE) * PAGE < end;
        match was_used(self.seal) && begins_page && end < self.length {
            true => (end.next_multiple_of(PAGE).min(self.length) - end) as usize,
            false => 0,
        }
    }

    /// Writes a record. It is durable after the next [`sync`](Segment::sync). Returns its offset.
    pub(super) fn put(&mut self, record: &mut Vec<u8>) -> io::Result<u64> {
        let offset = self.end;
        let end = offset + record.len() as u64;
        record.resize(record.len() + self.padding(end), 0);
        self.file.write_at(offset, record)?;
        self.end = end;
        if self.end > self.length {
            let length = self.end + self.length.clamp(*GROWTH.start(), *GROWTH.end());
            // Whole pages.
            let length = length & !0xfff;
            let mut left = usize::try_from(length - self.end).unwrap_or(0);
            while left > 0 {
                let part = &ZEROS[..left.min(ZEROS.len())];
                self.file.write_all(part)?;
                left -= part.len();
            }
            self.length = length;
        }
        Ok(offset)
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.file.sync()
    }

    /// Whether a record fits without making the file longer.
    pub(super) fn has_room(&self, record: &[u8]) -> bool {
        self.end + record.len() as u64 <= self.length
    }

    /// Makes a new segment durable, under its final name.
    pub(super) fn finish(&mut self, folder: &dyn Folder) -> io::Result<()> {
        self.file.sync()?;
        folder.rename(self.unfinished, &name(self.first))?;
        folder.sync()
    }
}

/// Reads a segment from its beginning.
#[derive(Debug)]
pub(super) struct Opened {
    pub(super) first: u64,
    pub(super) seal: u32,
    /// The state before its first write.
    pub(super) state: State,
    /// The offset of the first record.
    pub(super) begin: u64,
}

/// Reads the beginning of the segment with this first write, and checks that this node can use it.
pub(super) fn read_start(
    folder: &dyn Folder,
    file: &mut impl Read,
    first: u64,
    id: NodeId,
) -> Result<Opened, StorageError> {
    let path = folder.path(&name(first));
    let short = |error: io::Error| match error.kind() {
        io::ErrorKind::UnexpectedEof => damaged(&path, "its beginning is missing"),
        _ => unreadable(&path)(error),
    };
    let mut prelude = [0; PRELUDE];
    file.read_exact(&mut prelude).map_err(short)?;
    let (magic, rest) = prelude.split_at(MAGIC.len());
    if magic != MAGIC {
        return Err(damaged(&path, "it does not begin like a log of Biglock"));
    }
    let version = rest[0];
    if version != VERSION {
        return Err(not_ours(
            &path,
            format!(
                "it is of format {version}, and this version of Biglock knows formats 1 to {VERSION}; use the version that wrote it"
            ),
        ));
    }
    let seal = seal(&prelude);
    let record = read_record(file, seal).map_err(unreadable(&path))?;
    let Some((header, payload)) = record else {
        return Err(damaged(&path, "its first record is not whole"));
    };
    let state: State = codec::decode(&payload)
        .map_err(|why| damaged(&path, format!("its first record: {why}")))?;
    if header.number != state.now.writes || header.number + 1 != first {
        return Err(damaged(
            &path,
            format!("it begins with write {}", header.number.saturating_add(1)),
        ));
    }
    if state.node != id {
        return Err(not_ours(
            &path,
            format!(
                "it belongs to {}, and this is {id}; correct the id, or give this node a folder of its own",
                state.node
            ),
        ));
    }
    Ok(Opened {
        first,
        seal,
        state,
        begin: (PRELUDE + HEADER + payload.len()) as u64,
    })
}

/// Whether the file of a segment with this seal was another segment before. Then something else than
/// zeros behind the last record is no sign of a crash.
pub(super) fn was_used(seal: u32) -> bool {
    seal % 2 == 1
}

/// Reads the seal from the beginning of a segment that was checked before.
pub(super) fn read_seal(file: &mut impl Read) -> io::Result<u32> {
    let mut prelude = [0; PRELUDE];
    file.read_exact(&mut prelude)?;
    Ok(seal(&prelude))
}

fn seal(prelude: &[u8; PRELUDE]) -> u32 {
    let [.., a, b, c, d] = *prelude;
    u32::from_be_bytes([a, b, c, d])
}

/// Reads the next record. Returns `None` if there is no complete record.
pub(super) fn read_record(
    file: &mut impl Read,
    seal: u32,
) -> io::Result<Option<(Header, Vec<u8>)>> {
    let mut header = [0; HEADER];
    match file.read_exact(&mut header) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    }
    let Some(header) = Header::read(seal, &header) else {
        return Ok(None);
    };
    let mut payload = Vec::new();
    // The checksum covers the length, so it is what was written.
    payload.reserve_exact(usize::try_from(header.length).unwrap_or(0));
    file.take(header.length).read_to_end(&mut payload)?;
    Ok(header.fits(seal, &payload).then_some((header, payload)))
}
