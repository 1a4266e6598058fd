//! Makes paths durable, so that a power failure cannot remove a directory that already holds data.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::files::file_id;

/// Creates one directory, which is private to its owner.
fn create_private(dir: &Path) -> io::Result<()> {
    let builder = &mut fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(builder, 0o700);
    builder.create(dir)
}

/// A function that fsyncs a directory. Tests replace it.
type SyncDirectory<'a> = &'a mut dyn FnMut(&Path) -> io::Result<()>;

/// Creates the directory and any missing ancestors, and makes the whole path durable.
pub(super) fn make(dir: &Path, sync: SyncDirectory<'_>) -> io::Result<()> {
    if dir.as_os_str().is_empty() {
        return Err(io::Error::new(ErrorKind::InvalidInput, "its path is empty"));
    }
    let missing: Vec<&Path> = dir
        .ancestors()
        // The last ancestor of a relative path is the empty path, meaning the working directory.
        .take_while(|path| !path.as_os_str().is_empty() && !path.is_dir())
        .collect();
    sync_ancestors(missing.last().map_or(dir, |first| above(first)), sync)?;
    for path in missing.into_iter().rev() {
        match create_private(path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            // `AlreadyExists` is fine if another process has just created the directory.
            Err(_) if !path.is_dir() => {
                let what = format!("{} exists and is not a directory", path.display());
                return Err(io::Error::new(ErrorKind::AlreadyExists, what));
            }
            Err(_) => sync_parent(path, sync)?,
            // Retrying a failed fsync proves nothing, so the next attempt must start over.
            Ok(()) => sync_parent(path, sync).inspect_err(|_| drop(fs::remove_dir(path)))?,
        }
    }
    Ok(())
}

/// Fsyncs the parent of a new directory. That is impossible if this user may write to the parent
/// but not list it. The new entry's durability is then left to the file system.
fn sync_parent(dir: &Path, sync: SyncDirectory<'_>) -> io::Result<()> {
    match sync(above(dir)) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

/// Fsyncs a file that may have been written or copied without an fsync, and the directories that
/// lead to it. Does nothing on Windows, or if `path` is not a regular file.
///
/// # Errors
/// If an fsync fails. It is no error if this user or the file system cannot run one at all.
pub fn sync_with_ancestors(path: &Path) -> io::Result<()> {
    if !path.is_file() {
        return Ok(());
    }
    if_possible(sync(path))?;
    sync_ancestors(path, &mut sync)
}

/// Passes on the result of an fsync, unless the error means that this process cannot run one.
fn if_possible(synced: io::Result<()>) -> io::Result<()> {
    use ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    match synced.as_ref().map_err(io::Error::kind) {
        Err(InvalidInput | PermissionDenied | ReadOnlyFilesystem | Unsupported) => Ok(()),
        _ => synced,
    }
}

/// Fsyncs the ancestors of an existing path, within its file system. The path may have just been
/// created without an fsync, by `mkdir -p`, `cp`, `mv`, or a process that was killed.
///
/// Skips ancestors that this process cannot fsync, because a node needs no access to them.
fn sync_ancestors(dir: &Path, sync: SyncDirectory<'_>) -> io::Result<()> {
    let Ok(dir) = dir.canonicalize() else {
        return Ok(());
    };
    let device = |path: &Path| file_id(path).ok().map(|(device, _)| device);
    let (own, ancestors) = (device(&dir), dir.ancestors().skip(1));
    for path in ancestors.take_while(|path| device(path) == own) {
        if_possible(sync(path))?;
    }
    Ok(())
}

fn above(dir: &Path) -> &Path {
    match dir.parent() {
        None => dir,
        // A relative path of one component is in the current directory.
        Some(above) if above == Path::new("") => Path::new("."),
        Some(above) => above,
    }
}

/// Fsyncs a directory.
pub(super) fn sync(dir: &Path) -> io::Result<()> {
    if cfg!(windows) {
        // Windows has no directory fsync, and cannot open a directory like a file.
        return Ok(());
    }
    fs::File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_of_a_new_or_copied_directory_is_made_durable() {
        for existing in ["", "a", "a/b", "a/b/data"] {
            let temporary = tempfile::tempdir().unwrap();
            let root = temporary.path().canonicalize().unwrap();
            fs::create_dir_all(root.join(existing)).unwrap();
            // A copy has a lock file too, so that file proves nothing.
            fs::write(root.join(existing).join("lock"), "").unwrap();
            let mut synced = Vec::new();
            let mut sync = |path: &Path| {
                synced.push(path.to_owned());
                Ok(())
            };
            make(&root.join("a/b/data"), &mut sync).unwrap();
            for parent in ["", "a", "a/b"] {
                assert!(synced.contains(&root.join(parent)), "{synced:?}");
            }
        }
    }

    #[test]
    fn an_unreadable_ancestor_is_skipped_but_a_failed_fsync_is_an_error() {
        let root = tempfile::tempdir().unwrap();
        make(
            root.path(),
            &mut |_| Err(ErrorKind::PermissionDenied.into()),
        )
        .unwrap();
        make(root.path(), &mut |_| Err(ErrorKind::Other.into())).unwrap_err();
    }

    #[test]
    fn a_directory_is_created_in_a_parent_that_cannot_be_listed() {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("data");
        make(&data, &mut |_| Err(ErrorKind::PermissionDenied.into())).unwrap();
        assert!(data.is_dir());
    }

    #[test]
    fn a_new_directory_is_removed_after_a_failed_fsync() {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("data");
        let mut sync = |_: &Path| {
            if data.exists() {
                Err(ErrorKind::Other.into())
            } else {
                Ok(())
            }
        };
        make(&data, &mut sync).unwrap_err();
        assert!(!data.exists());
    }
}
