//! Tells a torn write at the end of the log from a complete record that the disk has corrupted.
//!
//! Records are written over zeros, or extend the file. A crash therefore leaves the file too short,
//! or leaves zeros in the record's part of at least one sector. A record without such a gap was
//! written completely, so it may have been acknowledged and must not be dropped.

use super::record::HEADER;

/// The smallest unit that a disk writes atomically, in bytes.
const SECTOR: u64 = 512;

/// What can explain an invalid last record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A part of the record may never have been written.
    MissingPart,
    /// Only its last bytes are zero. A power failure cannot cause that, but a short write can.
    ShortWriteOrCorruption,
    Corruption,
}

impl Cause {
    /// Classifies the invalid record with which `rest` begins, at the file offset `offset`.
    /// `payload` is the length in its header, or 0 if the header is invalid.
    pub(super) fn of(rest: &[u8], offset: u64, payload: u64) -> Cause {
        let length = usize::try_from(payload).map_or(usize::MAX, |it| it.saturating_add(HEADER));
        let Some(record) = rest.get(..length) else {
            return Cause::MissingPart;
        };
        let (first, others) = record.split_at(length.min((SECTOR - offset % SECTOR) as usize));
        let mut sectors = [first].into_iter().chain(others.chunks(SECTOR as usize));
        if sectors.any(|part| part.iter().all(|byte| *byte == 0)) {
            Cause::MissingPart
        } else if record.ends_with(&[0]) {
            Cause::ShortWriteOrCorruption
        } else {
            Cause::Corruption
        }
    }
}
