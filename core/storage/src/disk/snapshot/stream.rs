//! Streams snapshot data to and from a file. The reader verifies block checksums. The writer fsyncs
//! regularly, and throttles itself so that it does not delay the log.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;

use super::blocks::{BlockFile, Unfinished};
use crate::StorageError;
use crate::disk::error::{damaged, unreadable};
use crate::disk::shared::Shared;
use crate::disk::space::old_files::ReadGuard;

/// Reads a snapshot's data, verifying each block's checksum before returning any of it.
#[derive(Debug)]
pub(super) struct Reader {
    blocks: BlockFile,
    /// For error messages.
    path: PathBuf,
    /// The length of the data.
    length: u64,
    position: u64,
    /// Keeps the file from being freed.
    _guard: ReadGuard,
    /// The last block that was read, and its number.
    block: Vec<u8>,
    number: Option<u64>,
}

impl Reader {
    pub(super) fn new(blocks: BlockFile, path: PathBuf, length: u64, guard: ReadGuard) -> Reader {
        Reader {
            blocks,
            path,
            length,
            position: 0,
            _guard: guard,
            block: Vec::new(),
            number: None,
        }
    }

    /// Reads the block with this number.
    pub(super) fn load(&mut self, number: u64) -> io::Result<()> {
        self.number = None;
        let size = self.blocks.size as u64;
        let length = (self.length - number * size).min(size) as usize;
        let read = self.blocks.read(number, length, &mut self.block);
        if read.is_err() && self.was_reclaimed() {
            let path = self.path.display();
            let what = format!("{path} was deleted, because the log needs the space on its disk");
            let error = StorageError::with_remedy(what, "free or enlarge the disk, and try again");
            return Err(io::Error::other(error));
        }
        let name_file = |why: io::Error| io::Error::new(why.kind(), unreadable(&self.path)(&why));
        if !read.map_err(name_file)? {
            let what = format!("the checksum of chunk {number} does not match");
            let error = damaged(&self.path, what);
            return Err(io::Error::new(io::ErrorKind::InvalidData, error));
        }
        self.number = Some(number);
        Ok(())
    }

    /// Whether the file was deleted and [truncated](crate::disk::space::shortage) to free disk
    /// space for the log.
    fn was_reclaimed(&mut self) -> bool {
        let file = &mut self.blocks.file;
        file.names() == 0 && file.length().is_ok_and(|length| length == 0)
    }
}

impl Read for Reader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.position >= self.length || out.is_empty() {
            return Ok(0);
        }
        let size = self.blocks.size as u64;
        let number = self.position / size;
        if self.number != Some(number) {
            self.load(number)?;
        }
        let read = (&self.block[(self.position % size) as usize..]).read(out)?;
        self.position += read as u64;
        Ok(read)
    }
}

impl Seek for Reader {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::End(offset) => self.length.checked_add_signed(offset),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

/// A snapshot is fsynced after this many blocks (256 KiB). Otherwise the OS would buffer hundreds
/// of megabytes and flush them at once, which could stall a log fsync for longer than an election
/// timeout.
const BLOCKS_PER_SYNC: u64 = 4;
/// The number of blocks between fsyncs when the snapshot is falling behind the log's growth. Fewer
/// fsyncs let it finish sooner.
pub(super) const MAX_BLOCKS_PER_SYNC: u64 = 16;

/// Appends data to an unfinished snapshot file.
pub(super) struct Writer<'a> {
    shared: &'a Shared,
    data: &'a mut Unfinished,
}

impl<'a> Writer<'a> {
    pub(super) fn new(shared: &'a Shared, data: &'a mut Unfinished) -> Writer<'a> {
        Writer { shared, data }
    }

    /// Writes the last block.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.check()?;
        if self.data.rest.is_empty() {
            Ok(())
        } else {
            self.write_block()
        }
    }

    /// Fails if an earlier block write has failed.
    fn check(&self) -> io::Result<()> {
        match self.data.failure {
            Some(kind) => Err(io::Error::new(kind, "an earlier write has failed")),
            None => Ok(()),
        }
    }

    fn write_block(&mut self) -> io::Result<()> {
        let Writer { shared, data } = self;
        data.blocks.write(data.written, &mut data.rest)?;
        data.written += 1;
        let unsynced = data.written - data.synced;
        if unsynced >= MAX_BLOCKS_PER_SYNC
            || (unsynced >= BLOCKS_PER_SYNC && !data.pacer.is_late(shared.log_bytes()))
        {
            data.synced = data.written;
            let bytes = unsynced * data.blocks.size as u64;
            shared.run_paced(&mut data.pacer, bytes, || data.blocks.file.sync())?;
        }
        Ok(())
    }
}

impl Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.check()?;
        let space = self.data.blocks.size - self.data.rest.len();
        let part = &bytes[..bytes.len().min(space)];
        self.data.rest.extend_from_slice(part);
        if part.len() == space {
            let written = self.shared.change().and_then(|changing| {
                changing.continues(self.data.shortages)?;
                self.write_block()
            });
            self.data.failure = written.as_ref().err().map(io::Error::kind);
            written?;
        }
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
