//! Generates a key, and writes it to a new key file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{self, Path};

use tempfile::NamedTempFile;

/// 256 random bits from the OS, in hexadecimal.
pub(super) fn generate() -> io::Result<String> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes.map(|byte| format!("{byte:02x}")).concat())
}

/// Creates `file` with a new key. The file gets its name only when it is complete and durable, so
/// neither a crash nor a concurrent reader can find a part of a key. An error leaves no file.
pub(super) fn create_file(file: &Path) -> io::Result<()> {
    // Report an existing file as such, even if its directory is read-only.
    if file.symlink_metadata().is_ok() {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    let file = path::absolute(file)?;
    let parent = file.parent().unwrap_or(&file);
    // Windows cannot open a directory like a file.
    let directory = cfg!(unix).then(|| File::open(parent)).transpose()?;
    // A temporary file has mode 600. Its errors contain its path, which would only confuse.
    let mut partial = NamedTempFile::new_in(parent).map_err(|why| why.kind())?;
    writeln!(partial.as_file_mut(), "{}", generate()?)?;
    partial.as_file().sync_all()?;
    partial.persist_noclobber(&file)?;
    let synced = directory.map_or(Ok(()), |directory| directory.sync_all());
    synced.inspect_err(|_| drop(fs::remove_file(&file)))
}
