//! Reads the data of a snapshot from its blocks.

use std::io::{self, Read, Seek, SeekFrom};
use std::path::PathBuf;

use super::blocks::BlockFile;
use crate::StorageError;
use crate::disk::error::{damaged, unreadable};
use crate::disk::space::recycling::ReadGuard;

/// Returns no byte before its checksum was verified.
#[derive(Debug)]
pub(super) struct Reader {
    blocks: BlockFile,
    /// For error messages.
    path: PathBuf,
    /// The length of the data.
    length: u64,
    position: u64,
    /// Keeps the file from being recycled.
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
        if read.is_err() && self.has_given_way() {
            let path = self.path.display();
            let what = format!("{path} was deleted, because the log needs the room on its disk");
            let error = StorageError::with_remedy(what, "free or enlarge the disk, and try again");
            return Err(io::Error::other(error));
        }
        let name_file = |why: io::Error| io::Error::new(why.kind(), unreadable(&self.path)(&why));
        if !read.map_err(name_file)? {
            let what = format!("the checksum of piece {number} does not match");
            let error = damaged(&self.path, what);
            return Err(io::Error::new(io::ErrorKind::InvalidData, error));
        }
        self.number = Some(number);
        Ok(())
    }

    /// Whether the log has [emptied](crate::disk::space::shortage) the file.
    fn has_given_way(&mut self) -> bool {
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
