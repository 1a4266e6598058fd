//! The records of the log.
//!
//! | bytes | content |
//! |---|---|
//! | 8 | the number of the write, from 1 |
//! | 8 | the length of the payload |
//! | 4 | the checksum of the payload |
//! | 4 | the checksum of the fields above |
//! | length | the payload, encoded by [`codec`] |
//!
//! Numbers are in network byte order. The checksums are CRC-32, seeded with the segment's random
//! salt. The salt keeps recovery from mistaking a stale disk block, or a record embedded in a
//! user's command, for a record of this segment.

use std::borrow::Cow;
use std::io::{self, Read};
use std::ops::Range;

use biglock_base::codec;
use bytes::Bytes;
use serde::Serialize;

use super::segment::PAGE;
use crate::disk::files::File;

/// The length of a record without its payload.
pub(crate) const HEADER: usize = 24;

/// The first part of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) number: u64,
    pub(crate) length: u64,
    checksum: u32,
}

impl Header {
    /// Decodes a header. Returns `None` if its checksum does not match.
    pub(crate) fn read(salt: u32, bytes: &[u8; HEADER]) -> Option<Header> {
        let (fields, checksum) = bytes.split_last_chunk::<4>()?;
        if checksum_of(salt, fields) != u32::from_be_bytes(*checksum) {
            return None;
        }
        let (number, rest) = fields.split_first_chunk::<8>()?;
        let (length, rest) = rest.split_first_chunk::<8>()?;
        Some(Header {
            number: u64::from_be_bytes(*number),
            length: u64::from_be_bytes(*length),
            checksum: u32::from_be_bytes(*rest.first_chunk()?),
        })
    }

    /// Whether this is the payload that belongs to the header.
    fn fits(&self, salt: u32, payload: &[u8]) -> bool {
        payload.len() as u64 == self.length && checksum_of(salt, payload) == self.checksum
    }
}

/// An encoded record, which shares large commands with the log in memory.
pub(crate) struct Record {
    pub(crate) head: Vec<u8>,
    /// The parts from the first shared command on.
    pub(crate) rest: Vec<Bytes>,
}

impl Record {
    /// Encodes a record without copying `shared`, which are commands of `payload` in their order.
    pub(crate) fn new(
        salt: u32,
        number: u64,
        payload: &impl Serialize,
        shared: &[Bytes],
    ) -> Record {
        let mut head = vec![0; HEADER];
        let rest = codec::append_sharing(&mut head, payload, shared);
        let mut record = Record { head, rest };
        let length = record.len() - HEADER as u64;
        let (header, beginning) = record.head.split_at_mut(HEADER);
        let add = |checksum, part: &Bytes| checksum_of(checksum, part);
        let checksum = record.rest.iter().fold(checksum_of(salt, beginning), add);
        header[..8].copy_from_slice(&number.to_be_bytes());
        header[8..16].copy_from_slice(&length.to_be_bytes());
        header[16..20].copy_from_slice(&checksum.to_be_bytes());
        let checksum = checksum_of(salt, &header[..20]);
        header[20..].copy_from_slice(&checksum.to_be_bytes());
        record
    }

    pub(crate) fn len(&self) -> u64 {
        (self.head.len() + self.rest.iter().map(Bytes::len).sum::<usize>()) as u64
    }

    /// Writes the record at `offset`. Every write but the last ends at a page boundary, because
    /// recovery would take a partly written sector for [corruption](super::tail).
    pub(crate) fn write_at(&self, file: &mut dyn File, mut offset: u64) -> io::Result<()> {
        let mut pending = Cow::from(&self.head);
        for part in &self.rest {
            let start = offset + pending.len() as u64;
            let missing = (start.next_multiple_of(PAGE) - start) as usize;
            let (filling, rest) = part.split_at(missing.min(part.len()));
            let (pages, tail) = rest.as_chunks::<{ PAGE as usize }>();
            pending.to_mut().extend(filling);
            if !pages.is_empty() {
                file.write_at(offset, &std::mem::take(&mut pending))?;
                file.write_all(pages.as_flattened())?;
                offset = start + (part.len() - tail.len()) as u64;
            }
            pending.to_mut().extend(tail);
        }
        file.write_at(offset, &pending)
    }
}

/// Reads the next record. Returns `None` if there is no complete record.
pub(crate) fn read(file: &mut impl Read, salt: u32) -> io::Result<Option<(Header, Vec<u8>)>> {
    let mut header = [0; HEADER];
    match file.read_exact(&mut header) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    }
    let Some(header) = Header::read(salt, &header) else {
        return Ok(None);
    };
    let mut payload = Vec::new();
    // The header checksum has verified the length, so it is safe to allocate that much.
    payload.reserve_exact(usize::try_from(header.length).unwrap_or(0));
    file.take(header.length).read_to_end(&mut payload)?;
    Ok(header.fits(salt, &payload).then_some((header, payload)))
}

/// Scans `rest` at every byte offset for an intact record whose write number is in `numbers`.
/// Returns that number and the payload, and advances `rest` past the record.
pub(crate) fn find<'a>(
    rest: &mut &'a [u8],
    salt: u32,
    numbers: Range<u64>,
) -> Option<(u64, &'a [u8])> {
    loop {
        // Skip the zero padding quickly. A record's length field (bytes 8 to 15) is never zero, so
        // a record starts at most 15 bytes before the first nonzero byte.
        let zeros = rest.iter().position(|byte| *byte != 0)?;
        *rest = &rest[zeros.saturating_sub(15)..];
        let (header, after) = rest.split_first_chunk::<HEADER>()?;
        // Check the write number first, because that is cheaper than the checksums.
        if numbers.contains(&u64::from_be_bytes(*header.first_chunk()?))
            && header[8..16] != [0; 8]
            && let Some(header) = Header::read(salt, header)
            && let Ok(length) = usize::try_from(header.length)
            && let Some((payload, after)) = after.split_at_checked(length)
            && header.fits(salt, payload)
        {
            *rest = after;
            return Some((header.number, payload));
        }
        *rest = &rest[1..];
    }
}

pub(crate) fn checksum_of(begin: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(begin);
    hasher.update(bytes);
    hasher.finalize()
}
