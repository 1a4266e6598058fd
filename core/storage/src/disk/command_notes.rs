//! Reads the *command notes*, in which releases up to 0.3.16 recorded the log entries that a typed
//! state machine had decoded. A node uses them to detect that the command type has changed since.
//!
//! | bytes | content |
//! |---|---|
//! | 16 | `biglock-commands` |
//! | 1 | the version of the format |
//! | 4 | the length of the notes |
//! | 4 | their checksum |
//! | | the notes, possibly followed by leftovers of an earlier, longer write |
//!
//! The notes are optional, so a file that is corrupt or has another version is treated as missing.

use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;

use super::files::Directory;
use super::log::record::checksum_of;

/// The name of the file with the command notes.
pub const FILE: &str = "commands.biglock";

/// The name of the format, and its version.
const MAGIC: &[u8; 17] = b"biglock-commands\x01";

pub(super) fn read(dir: &dyn Directory) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    dir.open(FILE).ok()?.read_to_end(&mut bytes).ok()?;
    decode(&bytes)
}

/// The command notes of a data directory, if they are intact. Needs no write access.
pub fn read_command_notes(dir: &Path) -> Option<Vec<u8>> {
    decode(&fs::read(dir.join(FILE)).ok()?)
}

fn decode(bytes: &[u8]) -> Option<Vec<u8>> {
    let (length, rest) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let notes = rest.get(..u32::from_be_bytes(*length) as usize)?;
    (checksum_of(0, notes) == u32::from_be_bytes(*checksum)).then(|| notes.to_vec())
}

/// Durably writes the notes into a directory that `biglock recover` is creating.
///
/// # Errors
/// If the file cannot be written.
pub fn write_command_notes(dir: &Path, notes: &[u8]) -> io::Result<()> {
    let head = [notes.len() as u32, checksum_of(0, notes)].map(u32::to_be_bytes);
    let mut options = fs::File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.write(true).create_new(true).open(dir.join(FILE))?;
    file.write_all(&[MAGIC, head.as_flattened(), notes].concat())?;
    file.sync_all()
}
