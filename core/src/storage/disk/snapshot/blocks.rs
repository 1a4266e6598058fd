//! The data of a snapshot in a file: pieces of 64 KiB, each followed by its checksum.
//!
//! The checksum begins with the number of the piece, so a piece in the place of another one is
//! detected, too.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;

use super::files::File;
use super::pace::Parts;
use super::problem::REPLACE;
use super::record::checksum_of;
use super::reserve::Reading;

/// The data in one piece, in bytes. Only the last one is shorter.
pub(super) const PIECE: usize = 64 << 10;
const CHECKSUM: usize = 4;
/// After so many pieces, 256 KiB, the disk must have them. Otherwise the system collects hundreds
/// of megabytes in memory and writes them at once. A sync of the log would wait behind them, longer
/// than an election timeout.
const PIECES_BETWEEN_SYNCS: u64 = 4;
/// The same if the log grows faster than the snapshot. Fewer syncs take less time in total.
const PIECES_IN_A_HURRY: u64 = 16;

/// The length of the pieces with this much data.
pub(super) fn stored_length(data: u64, piece: usize) -> u64 {
    data + data.div_ceil(piece as u64) * CHECKSUM as u64
}

fn checksum(number: u64, piece: &[u8]) -> [u8; CHECKSUM] {
    checksum_of(number as u32, piece).to_be_bytes()
}

/// Writes data in pieces.
#[derive(Debug)]
pub(super) struct PieceWriter {
    /// The data in a whole piece.
    size: usize,
    file: Box<dyn File>,
    /// The offset of the first piece in the file.
    begin: u64,
    /// The number of complete pieces in the file.
    pieces: u64,
    /// How many of them are durable.
    synced: u64,
    /// The data that does not fill a piece yet.
    rest: Vec<u8>,
    parts: Parts,
    /// Whether a piece could not be written. A buffer before this writer may try again.
    failed: bool,
}

impl PieceWriter {
    /// Continues after this many complete pieces.
    pub(super) fn new(file: Box<dyn File>, begin: u64, pieces: u64, parts: Parts) -> PieceWriter {
        let size = parts.shared.sizes.piece;
        PieceWriter {
            size,
            file,
            begin,
            pieces,
            synced: pieces,
            rest: Vec::with_capacity(size + CHECKSUM),
            parts,
            failed: false,
        }
    }

    /// The length of the data so far.
    pub(super) fn length(&self) -> u64 {
        self.pieces * self.size as u64 + self.rest.len() as u64
    }

    /// Writes the last piece, and returns the file and the length of the data.
    pub(super) fn finish(mut self) -> io::Result<(Box<dyn File>, u64)> {
        self.check()?;
        let length = self.length();
        if !self.rest.is_empty() {
            self.write_piece()?;
        }
        Ok((self.file, length))
    }

    /// Fails if a piece is missing in the file.
    fn check(&self) -> io::Result<()> {
        match self.failed {
            true => Err(io::Error::other("an earlier write has failed")),
            false => Ok(()),
        }
    }

    fn write_piece(&mut self) -> io::Result<()> {
        self.failed = true;
        let offset = self.begin + self.pieces * (self.size + CHECKSUM) as u64;
        self.rest.extend(checksum(self.pieces, &self.rest));
        self.file.write_at(offset, &self.rest)?;
        self.rest.clear();
        self.pieces += 1;
        let unsynced = self.pieces - self.synced;
        if unsynced >= PIECES_IN_A_HURRY
            || (unsynced >= PIECES_BETWEEN_SYNCS && !self.parts.are_late())
        {
            self.synced = self.pieces;
            let bytes = unsynced * self.size as u64;
            self.parts.run(bytes, || self.file.sync())?;
        }
        self.failed = false;
        Ok(())
    }
}

impl Write for PieceWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.check()?;
        let part = &data[..data.len().min(self.size - self.rest.len())];
        self.rest.extend_from_slice(part);
        if self.rest.len() == self.size {
            let _changing = self.parts.shared.change()?;
            self.write_piece()?;
        }
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads data that was written in pieces. Returns no byte before its checksum was verified.
#[derive(Debug)]
pub(super) struct PieceReader {
    /// The data in a whole piece.
    size: usize,
    file: Box<dyn File>,
    /// For error messages.
    path: PathBuf,
    begin: u64,
    length: u64,
    position: u64,
    /// Keeps the file from being recycled.
    _reading: Reading,
    /// The last piece that was read, and its number.
    piece: Vec<u8>,
    number: Option<u64>,
}

impl PieceReader {
    /// Reads `length` bytes of data. The first piece is at the offset `begin`. A reader has
    /// `reading` as long as it exists.
    pub(super) fn new(
        file: Box<dyn File>,
        path: PathBuf,
        begin: u64,
        length: u64,
        reading: Reading,
    ) -> PieceReader {
        PieceReader {
            size: reading.shared.sizes.piece,
            file,
            path,
            begin,
            length,
            position: 0,
            _reading: reading,
            piece: Vec::new(),
            number: None,
        }
    }

    /// Reads the piece with this number.
    pub(super) fn load(&mut self, number: u64) -> io::Result<()> {
        self.number = None;
        let size = (self.length - number * self.size as u64).min(self.size as u64) as usize;
        self.piece.resize(size + CHECKSUM, 0);
        let offset = self.begin + number * (self.size + CHECKSUM) as u64;
        self.file.seek(SeekFrom::Start(offset))?;
        self.file.read_exact(&mut self.piece)?;
        let found = self.piece.split_off(size);
        if found != checksum(number, &self.piece) {
            let path = self.path.display();
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "{path}: it is damaged: the checksum of piece {number} does not match (check the disk; {REPLACE})"
                ),
            ));
        }
        self.number = Some(number);
        Ok(())
    }
}

impl Read for PieceReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.position >= self.length || out.is_empty() {
            return Ok(0);
        }
        let number = self.position / self.size as u64;
        if self.number != Some(number) {
            self.load(number)?;
        }
        let part = &self.piece[(self.position % self.size as u64) as usize..];
        let part = &part[..part.len().min(out.len())];
        out[..part.len()].copy_from_slice(part);
        self.position += part.len() as u64;
        Ok(part.len())
    }
}

impl Seek for PieceReader {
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
