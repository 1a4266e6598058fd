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
//! Numbers are in network byte order. The checksums are CRC-32, and begin with the seal of the
//! segment, a random number. So a copy of a record in a command never looks like a record of this
//! segment, and neither does an old block of the disk.

use serde::Serialize;

use crate::codec;

/// The length of a record without its payload.
pub(super) const HEADER: usize = 24;

/// The first part of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) number: u64,
    pub(super) length: u64,
    checksum: u32,
}

impl Header {
    /// Decodes a header. Returns `None` if its checksum does not match.
    pub(super) fn read(seal: u32, bytes: &[u8; HEADER]) -> Option<Header> {
        let (fields, checksum) = bytes.split_last_chunk::<4>()?;
        if checksum_of(seal, fields) != u32::from_be_bytes(*checksum) {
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
    pub(super) fn fits(&self, seal: u32, payload: &[u8]) -> bool {
        payload.len() as u64 == self.length && checksum_of(seal, payload) == self.checksum
    }
}

/// Appends a record to `buffer`. The payload is encoded in place.
pub(super) fn append(buffer: &mut Vec<u8>, seal: u32, number: u64, payload: &impl Serialize) {
    let start = buffer.len();
    buffer.resize(start + HEADER, 0);
    codec::append(buffer, payload);
    close(&mut buffer[start..], seal, number);
}

/// Fills in the header before a payload.
fn close(record: &mut [u8], seal: u32, number: u64) {
    let (header, payload) = record.split_at_mut(HEADER);
    header[..8].copy_from_slice(&number.to_be_bytes());
    header[8..16].copy_from_slice(&(payload.len() as u64).to_be_bytes());
    header[16..20].copy_from_slice(&checksum_of(seal, payload).to_be_bytes());
    let checksum = checksum_of(seal, &header[..20]);
    header[20..].copy_from_slice(&checksum.to_be_bytes());
}

/// The number of a sound record after `number` that begins anywhere in `bytes`, if there is one. The
/// numbers of a segment have no gaps.
pub(super) fn find_after(number: u64, seal: u32, bytes: &[u8]) -> Option<u64> {
    let last = number + (bytes.len() / HEADER) as u64;
    let mut from = 0;
    loop {
        // Most bytes are zeros. The number of a record is greater than zero, so a record begins at
        // most 7 bytes before the first byte that is not zero.
        let zeros = bytes[from..].iter().position(|byte| *byte != 0)?;
        from += zeros.saturating_sub(7);
        let rest = &bytes[from..];
        let header: &[u8; HEADER] = rest.first_chunk()?;
        // Checksums take longer, so they come last.
        let found = header.first_chunk().copied().map(u64::from_be_bytes);
        let found = Some(header)
            .filter(|_| found > Some(number) && found <= Some(last))
            .and_then(|header| Header::read(seal, header))
            .filter(|header| {
                let payload = usize::try_from(header.length)
                    .ok()
                    .and_then(|length| rest[HEADER..].get(..length));
                payload.is_some_and(|payload| header.fits(seal, payload))
            });
        if let Some(found) = found {
            return Some(found.number);
        }
        from += 1;
    }
}

pub(super) fn checksum_of(begin: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(begin);
    hasher.update(bytes);
    hasher.finalize()
}
