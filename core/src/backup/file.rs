//! Writes a backup to a file. After an error, an incomplete file is deleted, but a complete one is
//! always kept.
//!
//! A leftover `.partial` file is complete in two cases. If the final fsync or rename failed, the
//! error names the file. On a file system without hard links, a crash just before the rename leaves
//! it beside an empty file with the final name.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{self, Path};

use tempfile::{Builder, NamedTempFile};

use super::error::BackupError;
use super::format::{BackupInfo, Blocks};
use crate::disk_parts::sync_with_ancestors;

/// The number of bytes between fsyncs. Without regular fsyncs, the OS would flush hundreds of
/// megabytes at once, and stall any node that uses the same disk.
const BYTES_PER_SYNC: usize = 1 << 20;

/// Verifies a backup and writes it to a new file that only its owner can read.
///
/// The file has the suffix `.partial` until it is complete and durable. On a file system without
/// hard links, an empty file reserves the final name just before the rename.
///
/// # Errors
/// If the input is unreadable or corrupt, or the file already exists or cannot be written. These
/// errors leave no file behind. If a step fails after the last byte was written, the file is kept
/// and the error is [`BackupError::Kept`].
pub fn save(input: impl Read, path: impl AsRef<Path>) -> Result<BackupInfo, BackupError> {
    let path = path.as_ref();
    let failed = |source| BackupError::Output {
        path: path.into(),
        source,
    };
    let partial = create_beside(path).map_err(failed)?;
    let (mut file, mut unsynced) = (partial.as_file(), 0);
    let mut blocks = Blocks::open(input)?;
    loop {
        if unsynced >= BYTES_PER_SYNC {
            unsynced = 0;
            file.sync_data().map_err(failed)?;
        }
        unsynced += blocks.block.len();
        file.write_all(&blocks.block).map_err(failed)?;
        match blocks.advance() {
            Ok(true) => {}
            Ok(false) => break,
            // The backup is complete. The failed read was only checking for trailing bytes.
            Err(BackupError::Input(_)) if blocks.is_at_end() => break,
            Err(why) => return Err(why),
        }
    }
    publish(partial, path)?;
    Ok(blocks.head.info())
}

/// Creates a temporary file next to `target`, accessible only to its owner and deleted on drop.
fn create_beside(target: &Path) -> io::Result<NamedTempFile> {
    if target.symlink_metadata().is_ok() {
        return Err(name_is_taken());
    }
    // Append the suffix before splitting the path. A target such as `missing-dir/` then fails now,
    // rather than after the whole backup has been written.
    let mut path = target.as_os_str().to_owned();
    path.push(".partial");
    let path = path::absolute(path)?;
    let mut prefix = path.file_stem().unwrap_or_default().to_owned();
    prefix.push(".");
    let dir = path.parent().unwrap_or(&path);
    Builder::new()
        .prefix(&prefix)
        .suffix(".partial")
        .tempfile_in(dir)
}

/// Makes a complete file durable under the name `target`.
fn publish(mut partial: NamedTempFile, target: &Path) -> Result<(), BackupError> {
    partial.disable_cleanup(true);
    let kept = |path: &Path, step: &str, why: io::Error| {
        let text = format!("cannot {step} {}: {why}", target.display());
        BackupError::Kept {
            path: path.into(),
            source: io::Error::new(why.kind(), text),
        }
    };
    let path = partial.path().to_owned();
    (partial.as_file().sync_all()).map_err(|why| kept(&path, "sync", why))?;
    // `persist_noclobber` needs hard links or a non-replacing rename. Some file systems have
    // neither, hence the fallback.
    let renamed = partial.persist_noclobber(target).map(drop);
    let renamed = renamed.or_else(|_| reserve_and_rename(&path, target));
    renamed.map_err(|why| kept(&path, "create", why))?;
    // The directory may be new too, as after `mkdir -p`.
    let synced = sync_dir_of(&path).and_then(|()| sync_with_ancestors(target));
    synced.map_err(|why| kept(target, "fsync the directory of", why))
}

/// Renames a file without overwriting a backup that another process has just completed. It first
/// reserves the name `to` by creating an empty file exclusively, which only one process can do.
fn reserve_and_rename(from: &Path, to: &Path) -> io::Result<()> {
    match File::create_new(to) {
        Err(why) if why.kind() == ErrorKind::AlreadyExists => return Err(name_is_taken()),
        reserved => drop(reserved?),
    }
    fs::rename(from, to).inspect_err(|_| drop(fs::remove_file(to)))
}

fn sync_dir_of(file: &Path) -> io::Result<()> {
    // Windows cannot open a directory like a file.
    match file.parent().filter(|_| cfg!(unix)) {
        Some(dir) => File::open(dir)?.sync_all(),
        None => Ok(()),
    }
}

fn name_is_taken() -> io::Error {
    let why = "it already exists: choose another name";
    io::Error::new(ErrorKind::AlreadyExists, why)
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::thread;

    use super::*;

    /// Two writers complete their files at the same moment. One gets the name, and the other one
    /// keeps its file.
    fn race(finish: fn(NamedTempFile, &Path) -> bool) {
        let dir = tempfile::tempdir().unwrap();
        for round in 0..50 {
            let (target, start) = (&dir.path().join(round.to_string()), &Barrier::new(2));
            let files = ["first", "second"].map(|text| {
                let mut partial = create_beside(target).unwrap();
                partial.write_all(text.as_bytes()).unwrap();
                (text, partial)
            });
            let [first, second] = thread::scope(|scope| {
                let writers = files.map(|(text, partial)| {
                    scope.spawn(move || {
                        let path = partial.path().to_owned();
                        start.wait();
                        (text, path, finish(partial, target))
                    })
                });
                writers.map(|writer| writer.join().unwrap())
            });
            assert_ne!(first.2, second.2, "exactly one gets the name");
            for (text, path, has_name) in [first, second] {
                assert_eq!(path.exists(), !has_name);
                let file = if has_name { target } else { &path };
                assert_eq!(fs::read_to_string(file).unwrap(), text);
            }
        }
    }

    #[test]
    fn no_backup_replaces_another() {
        race(|partial, target| publish(partial, target).is_ok());
    }

    #[test]
    fn no_backup_replaces_another_on_a_file_system_without_links() {
        race(|partial, target| reserve_and_rename(&partial.keep().unwrap().1, target).is_ok());
    }

    #[test]
    fn a_path_that_names_a_missing_directory_fails_at_once() {
        let dir = tempfile::tempdir().unwrap();
        for path in ["missing/", "missing/backup"] {
            let error = create_beside(&dir.path().join(path)).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::NotFound, "{path}");
        }
    }
}
