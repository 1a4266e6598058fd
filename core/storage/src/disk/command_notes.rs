//! Stores the *command notes*, which record the log entries that a typed state machine has decoded.
//! The node uses them after a restart to detect that the command type has changed.
//!
//! | bytes | content |
//! |---|---|
//! | 16 | `biglock-commands` |
//! | 1 | the version of the format |
//! | 4 | the length of the notes |
//! | 4 | their checksum |
//! | | the notes, possibly followed by leftovers of an earlier, longer write |
//!
//! The file is overwritten in place and never fsynced. The notes are optional, so a file that is
//! corrupt or has another version is treated as missing.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use super::files::Folder;
use super::log::record::checksum_of;

/// The name of the file with the command notes.
pub const FILE: &str = "commands.biglock";

/// The name of the format, and its version.
const MAGIC: &[u8; 17] = b"biglock-commands\x01";

pub(super) fn read(folder: &dyn Folder) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    folder.open(FILE).ok()?.read_to_end(&mut bytes).ok()?;
    decode(&bytes)
}

/// The command notes of a data directory, if they are intact. Needs no write access.
pub fn read_command_notes(folder: &Path) -> Option<Vec<u8>> {
    decode(&fs::read(folder.join(FILE)).ok()?)
}

fn decode(bytes: &[u8]) -> Option<Vec<u8>> {
    let (length, rest) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let notes = rest.get(..u32::from_be_bytes(*length) as usize)?;
    (checksum_of(0, notes) == u32::from_be_bytes(*checksum)).then(|| notes.to_vec())
}

pub(super) fn write(folder: &dyn Folder, notes: &[u8]) -> io::Result<()> {
    // If the directory was moved or replaced, its path may now belong to another node, so write
    // nothing. `check_files` reports the lost directory.
    if !folder.is_in_place() {
        return Ok(());
    }
    let mut file = match folder.open(FILE) {
        Err(error) if error.kind() == ErrorKind::NotFound => folder.create(FILE)?,
        opened => opened?,
    };
    let (length, checksum) = (notes.len() as u32, checksum_of(0, notes));
    let head = [length, checksum].map(u32::to_be_bytes);
    file.write_at(0, &[MAGIC, head.as_flattened(), notes].concat())
}
