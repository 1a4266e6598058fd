//! The data of a snapshot in a file: blocks of 64 KiB, each followed by its checksum. Only the last
//! block is shorter.
//!
//! Each checksum is seeded with the block number and the snapshot's [salt](super::format::salt). So
//! a block at the wrong position is detected too, and so is a block of an earlier snapshot that a
//! lost write has left behind.

use std::io::{self, SeekFrom};
use std::ops::Range;

use biglock_raft::{SnapshotHead, Term};

use crate::disk::files::File;
use crate::disk::log::record::checksum_of;
use crate::disk::space::pace::Pacer;

const CHECKSUM: usize = 4;

/// A snapshot file, accessed as the checksummed blocks that follow its header.
#[derive(Debug)]
pub(super) struct BlockFile {
    pub(super) file: Box<dyn File>,
    /// The offset of the first block.
    pub(super) begin: u64,
    /// The number of data bytes in a full block, excluding the checksum.
    pub(super) size: usize,
    /// Identifies the snapshot in each checksum. It is 0 in a file of format 4.
    pub(super) salt: u32,
}

impl BlockFile {
    /// The file length for `data` bytes of snapshot data, including the header and the checksums.
    pub(super) fn end(&self, data: u64) -> u64 {
        self.begin + data + data.div_ceil(self.size as u64) * CHECKSUM as u64
    }

    /// The number of whole blocks in a file of this length.
    pub(super) fn whole_blocks(&self, length: u64) -> u64 {
        length.saturating_sub(self.begin) / (self.size + CHECKSUM) as u64
    }

    /// Writes `block`, and empties it.
    pub(super) fn write(&mut self, number: u64, block: &mut Vec<u8>) -> io::Result<()> {
        block.extend(self.checksum(number, block));
        self.file.write_at(self.offset(number), block)?;
        block.clear();
        Ok(())
    }

    /// Reads a block of this `length`. Returns whether its checksum matches.
    pub(super) fn read(
        &mut self,
        number: u64,
        length: usize,
        block: &mut Vec<u8>,
    ) -> io::Result<bool> {
        block.resize(length + CHECKSUM, 0);
        self.file.seek(SeekFrom::Start(self.offset(number)))?;
        self.file.read_exact(block)?;
        Ok(block.split_off(length) == self.checksum(number, block))
    }

    /// Writes these whole blocks again, and fsyncs them. Block 0 includes the file's header.
    pub(super) fn rewrite(&mut self, numbers: Range<u64>) -> io::Result<()> {
        let start = match numbers.start {
            0 => 0,
            first => self.offset(first),
        };
        let mut bytes = vec![0; (self.offset(numbers.end) - start) as usize];
        self.file.seek(SeekFrom::Start(start))?;
        self.file.read_exact(&mut bytes)?;
        self.file.write_at(start, &bytes)?;
        self.file.sync()
    }

    fn offset(&self, number: u64) -> u64 {
        self.end(number * self.size as u64)
    }

    fn checksum(&self, number: u64, block: &[u8]) -> [u8; CHECKSUM] {
        checksum_of(number as u32 ^ self.salt, block).to_be_bytes()
    }
}

/// A snapshot file that is still being written. A [writer](super::stream::Writer) appends to it.
#[derive(Debug)]
pub(super) struct Unfinished {
    pub(super) blocks: BlockFile,
    /// The number of blocks in the file.
    pub(super) written: u64,
    /// The number of blocks that have been fsynced.
    pub(super) synced: u64,
    /// The data that does not fill a block yet.
    pub(super) rest: Vec<u8>,
    pub(super) pacer: Pacer,
    /// The error from a failed block write. It makes all later writes fail too, because a wrapper
    /// such as `BufWriter` may retry.
    pub(super) failure: Option<io::ErrorKind>,
    /// The value of `DiskState::shortages` when this file was started. If that counter has changed,
    /// the log has deleted this file to free disk space.
    pub(super) shortages: u64,
}

impl Unfinished {
    /// Prepares to append to a file that already holds `written` complete blocks.
    pub(super) fn new(blocks: BlockFile, written: u64, pacer: Pacer, shortages: u64) -> Unfinished {
        Unfinished {
            rest: Vec::with_capacity(blocks.size + CHECKSUM),
            blocks,
            written,
            synced: written,
            pacer,
            failure: None,
            shortages,
        }
    }

    /// The length of the data so far.
    pub(super) fn length(&self) -> u64 {
        self.written * self.blocks.size as u64 + self.rest.len() as u64
    }
}

/// A snapshot that another node sends.
#[derive(Debug)]
pub(crate) struct Receiving {
    pub(super) term: Term,
    pub(super) head: SnapshotHead,
    pub(super) data: Unfinished,
}
