//! The backup file format: a header and a snapshot's data, protected by checksums.
//!
//! | bytes | content |
//! |---|---|
//! | 14 | `biglock-backup` |
//! | 1 | the version of the format |
//! | 32 | the [`Head`], encoded by [`codec`] |
//! | 4 | a checksum |
//! | | the data in blocks of 64 KiB, or less at the end, each followed by a checksum |
//!
//! Each checksum is the CRC-32 of all bytes before it, without the other checksums. So a block that
//! was moved, or that belongs to another backup, is detected.

use std::fmt;
use std::io::{self, Read};

use crc32fast::Hasher;
use serde::{Deserialize, Serialize};

use super::error::BackupError;
use crate::raft::check_limits;
use crate::{Position, SnapshotData, Time, codec};

const MAGIC: &[u8; 14] = b"biglock-backup";
const VERSION: u8 = 1;
/// The length of the header, up to the first checksum.
const HEAD: usize = MAGIC.len() + 1 + 32;
const CHECKSUM: usize = 4;
const BLOCK: u64 = 64 << 10;

const REMEDY: &str = "use another backup, or copy this one again";

/// The snapshot's metadata. The membership is omitted, because a restore starts a new cluster.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) last: Position,
    pub(super) time: Time,
    /// The length of the data.
    length: u64,
}

/// A backup's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupInfo {
    /// The last log entry that the backup covers.
    pub last: Position,
    /// The length of the whole backup, in bytes.
    pub length: u64,
}

impl Head {
    pub(super) fn info(&self) -> BackupInfo {
        let checksums = (1 + self.length.div_ceil(BLOCK)) * CHECKSUM as u64;
        BackupInfo {
            last: self.last,
            length: self.length.saturating_add(HEAD as u64 + checksums),
        }
    }

    /// Checks that the term, index and time are within the limits that nodes enforce on messages.
    /// Otherwise the nodes of the restored cluster would drop each other's messages.
    pub(super) fn check(&self) -> Result<(), BackupError> {
        let term = (!crate::term_is_possible(self.last.term)).then_some("its term is too high");
        match term.or_else(|| check_limits(self.last.index, self.time)) {
            None => Ok(()),
            Some(why) => Err(BackupError::Invalid(format!(
                "no cluster can continue from the backup, because {why}: use another backup"
            ))),
        }
    }
}

/// A point-in-time backup of a node, as a stream of bytes. Later commands do not affect it.
///
/// The backup keeps its snapshot file alive, even after a newer snapshot has replaced it. Reading
/// fails if that file is corrupt, or was deleted to free disk space for the log.
pub struct Backup {
    head: Head,
    data: Box<dyn SnapshotData>,
    /// The length of the data that was not read yet.
    left: u64,
    hasher: Hasher,
    /// The header or data block that is being read, including its checksum.
    block: Vec<u8>,
    /// How many bytes of `block` have been returned by `read`.
    returned: usize,
}

impl Backup {
    /// Wraps a snapshot that has `length` bytes of data. This is public only for the simulator.
    #[doc(hidden)]
    pub fn new(last: Position, time: Time, length: u64, data: Box<dyn SnapshotData>) -> Self {
        let head = Head { last, time, length };
        let mut backup = Backup {
            head,
            data,
            left: length,
            hasher: Hasher::new(),
            block: [&MAGIC[..], &[VERSION], &codec::encode(&head)].concat(),
            returned: 0,
        };
        backup.append_checksum();
        backup
    }

    /// The backup's metadata.
    pub fn info(&self) -> BackupInfo {
        self.head.info()
    }

    fn append_checksum(&mut self) {
        self.hasher.update(&self.block);
        self.block.extend(checksum(&self.hasher));
    }

    /// Loads the next data block. After an error, the next call retries the same block.
    fn load_block(&mut self) -> io::Result<()> {
        let mut block = Vec::with_capacity(BLOCK as usize + CHECKSUM);
        block.resize(self.left.min(BLOCK) as usize, 0);
        let offset = self.head.length - self.left;
        self.data.seek(io::SeekFrom::Start(offset))?;
        self.data.read_exact(&mut block)?;
        self.left -= block.len() as u64;
        (self.block, self.returned) = (block, 0);
        self.append_checksum();
        Ok(())
    }
}

impl Read for Backup {
    fn read(&mut self, output: &mut [u8]) -> io::Result<usize> {
        if self.returned == self.block.len() && self.left > 0 {
            self.load_block()?;
        }
        let length = (&self.block[self.returned..]).read(output)?;
        self.returned += length;
        Ok(length)
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Backup").field(&self.info()).finish()
    }
}

fn checksum(hasher: &Hasher) -> [u8; CHECKSUM] {
    hasher.clone().finalize().to_be_bytes()
}

/// Reads a whole backup and verifies its integrity.
///
/// # Errors
/// If the backup is unreadable, truncated or corrupt, or its index or term is impossibly high.
pub fn verify(input: impl Read) -> Result<BackupInfo, BackupError> {
    let mut blocks = Blocks::open(input)?;
    while blocks.advance()? {}
    Ok(blocks.head.info())
}

/// Reads a backup block by block, verifying each checksum before exposing the block.
pub(super) struct Blocks<R> {
    input: R,
    pub(super) head: Head,
    /// The length of the data after the current block.
    left: u64,
    /// The offset of the current block in the backup.
    offset: u64,
    hasher: Hasher,
    /// The head or the current block, with its checksum.
    pub(super) block: Vec<u8>,
}

impl<R: Read> Blocks<R> {
    /// Reads the head.
    pub(super) fn open(mut input: R) -> Result<Blocks<R>, BackupError> {
        let mut block = Vec::new();
        read_up_to(&mut input, HEAD + CHECKSUM, &mut block)?;
        let invalid = |why: String| Err(BackupError::Invalid(why));
        if !MAGIC.starts_with(&block[..block.len().min(MAGIC.len())]) {
            return invalid("the input is not a Biglock backup: check the file name".into());
        }
        if let Some(version) = block.get(MAGIC.len()).filter(|found| **found != VERSION) {
            return invalid(format!(
                "the backup has format {version}, but this release supports format {VERSION}: use \
                 the release that wrote it"
            ));
        }
        if block.len() < HEAD + CHECKSUM {
            return invalid(format!("the backup is truncated in its header: {REMEDY}"));
        }
        let mut hasher = Hasher::new();
        let head = codec::bounded::decode::<Head>(&block[MAGIC.len() + 1..HEAD]);
        match head.ok().filter(|_| matches_checksum(&mut hasher, &block)) {
            None => invalid(format!("the backup is damaged in its header: {REMEDY}")),
            Some(head) => head.check().map(|()| Blocks {
                input,
                head,
                left: head.length,
                offset: 0,
                hasher,
                block,
            }),
        }
    }

    /// Reads the next block. Returns false at the end.
    pub(super) fn advance(&mut self) -> Result<bool, BackupError> {
        let (data, total) = (self.left.min(BLOCK), self.head.info().length);
        let invalid = |why| Err(BackupError::Invalid(format!("the backup {why}: {REMEDY}")));
        if data == 0 {
            let mut more = Vec::new();
            read_up_to(&mut self.input, 1, &mut more)?;
            return if more.is_empty() {
                Ok(false)
            } else {
                invalid(format!("is damaged, it has more than {total} bytes"))
            };
        }
        self.offset += self.block.len() as u64;
        let length = data as usize + CHECKSUM;
        read_up_to(&mut self.input, length, &mut self.block)?;
        let (start, end) = (self.offset, self.offset + self.block.len() as u64);
        if self.block.len() < length {
            return invalid(format!("is truncated, it has {end} of {total} bytes"));
        }
        if !matches_checksum(&mut self.hasher, &self.block) {
            return invalid(format!("is damaged between bytes {start} and {end}"));
        }
        self.left -= data;
        Ok(true)
    }

    /// Whether the current block is the last one.
    pub(super) fn is_at_end(&self) -> bool {
        self.left == 0
    }

    /// The current block without its checksum.
    pub(super) fn data(&self) -> &[u8] {
        &self.block[..self.block.len() - CHECKSUM]
    }
}

/// Replaces the contents of `bytes` with the next `length` bytes of input, or fewer if the input
/// ends.
fn read_up_to(input: impl Read, length: usize, bytes: &mut Vec<u8>) -> Result<(), BackupError> {
    bytes.clear();
    let read = input.take(length as u64).read_to_end(bytes);
    read.map(drop).map_err(BackupError::Input)
}

fn matches_checksum(hasher: &mut Hasher, block: &[u8]) -> bool {
    let (data, stored) = block.split_at(block.len() - CHECKSUM);
    hasher.update(data);
    checksum(hasher) == stored
}
