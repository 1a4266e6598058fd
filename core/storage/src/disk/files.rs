//! File system access for the data directory, behind traits so that tests can inject disk faults.

use std::fmt;
use std::fs::{self, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{self, Path, PathBuf};

use super::error::{OWN_DIRECTORY, failed};
use super::held_files::when_released;
use crate::{StorageError, write_access};

/// An open file.
pub trait File: Read + Write + Seek + Send + fmt::Debug {
    /// Returns when all written bytes, and the length of the file, are durable.
    fn sync(&mut self) -> io::Result<()>;

    /// Writes all of `bytes` at this offset.
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.seek(SeekFrom::Start(offset))?;
        self.write_all(bytes)
    }

    /// Truncates the file to `length` bytes.
    fn shorten(&mut self, length: u64) -> io::Result<()>;

    /// The length of the file. Moves the position to the end.
    fn length(&mut self) -> io::Result<u64> {
        self.seek(SeekFrom::End(0))
    }

    /// The file's hard link count, or 0 on platforms that do not report it.
    fn names(&self) -> u64 {
        0
    }

    /// The file's device and inode numbers, on platforms that report them.
    fn id(&self) -> Option<FileId> {
        None
    }
}

/// The directory of a node. Names are relative to it.
pub trait Folder: Send + Sync + fmt::Debug {
    /// The path of a file, for error messages.
    fn path(&self, name: &str) -> PathBuf;

    /// The names of all files, in any order.
    fn names(&self) -> io::Result<Vec<String>>;

    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Box<dyn File>>;

    /// The length of an existing file.
    fn length_of(&self, name: &str) -> io::Result<u64> {
        self.open(name)?.length()
    }

    /// Creates an empty file, or empties an existing one.
    fn create(&self, name: &str) -> io::Result<Box<dyn File>>;

    /// Renames a file. Replaces a file that has the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Fsyncs the directory, which makes file creations, renames and deletions durable. Fsyncing a
    /// file does not do that. Windows has no directory fsync, so this does nothing there.
    fn sync(&self) -> io::Result<()>;

    /// False if [`sync`](Folder::sync) never fails, as on Windows, where it does nothing. Threads
    /// then need not wait for each other's directory fsyncs.
    fn sync_can_fail(&self) -> bool {
        true
    }

    /// Returns a random number, for use as a storage ID or a checksum salt.
    fn random(&self) -> io::Result<u64>;

    /// Returns false if the directory is known to have been deleted, moved or replaced.
    fn is_in_place(&self) -> bool {
        true
    }
}

/// Warns if the storage will not be able to create files. Opening an existing storage may create
/// none, so the node would otherwise seem healthy until its first snapshot stops it. Other errors,
/// such as a full disk, are reported by the writes that they affect.
pub(super) fn warn_if_unwritable(folder: &dyn Folder) {
    // If a crash leaves this file behind, the next start deletes it like any obsolete snapshot.
    const PROBE: &str = "snapshot-probe.old";
    let created = folder.create(PROBE).map(drop);
    if let Err(error) = created.and_then(|()| folder.remove(PROBE))
        && let Some(remedy) = write_access::remedy(&error)
    {
        tracing::warn!(
            target: "biglock::disk",
            "can't create files in {}: {error}. This node will stop when it next needs a new file, \
             as for a snapshot or a backup; {remedy}",
            folder.path("").display()
        );
    }
}

pub(super) fn is_missing(error: &io::Error) -> bool {
    error.kind() == ErrorKind::NotFound
}

/// Whether `error` means that another program has deleted a file, and that the storage may write it
/// again. It may not if the directory is gone too, because another process could own the path.
pub(super) fn may_recreate(folder: &dyn Folder, error: &io::Error) -> bool {
    is_missing(error) && folder.is_in_place()
}

/// Passes on the result of renaming or deleting an obsolete file, which may be gone already.
pub(super) fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if is_missing(&error) => Ok(()),
        result => result,
    }
}

impl File for fs::File {
    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }

    fn shorten(&mut self, length: u64) -> io::Result<()> {
        self.set_len(length)
    }

    fn length(&mut self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    #[cfg(unix)]
    fn names(&self) -> u64 {
        use std::os::unix::fs::MetadataExt;
        // On error, assume that other links exist, so that the file is not truncated.
        self.metadata().map_or(u64::MAX, |known| known.nlink())
    }

    #[cfg(unix)]
    fn id(&self) -> Option<FileId> {
        use std::os::unix::fs::MetadataExt;
        self.metadata().ok().map(|known| (known.dev(), known.ino()))
    }

    #[cfg(windows)]
    fn names(&self) -> u64 {
        winapi_util::file::information(self).map_or(u64::MAX, |known| known.number_of_links())
    }
}

/// A folder of the file system.
#[derive(Debug)]
pub(crate) struct RealFolder {
    path: PathBuf,
    /// The name and inode of a file that `is_in_place` checks to detect a replaced directory.
    anchor: Option<(&'static str, FileId)>,
}

/// A file's device and inode numbers. Both are zero on platforms other than Unix.
pub(super) type FileId = (u64, u64);

fn file_id(path: &Path) -> io::Result<FileId> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        fs::metadata(path).map(|known| (known.dev(), known.ino()))
    }
    #[cfg(not(unix))]
    fs::metadata(path).map(|_| (0, 0))
}

impl RealFolder {
    /// Durably creates the directory and its parents, if they do not exist.
    pub(crate) fn make(path: &Path) -> io::Result<RealFolder> {
        make(path, &mut sync)?;
        RealFolder::at(path)
    }

    /// Refers to a directory that may not exist, without creating it.
    pub(super) fn at(path: &Path) -> io::Result<RealFolder> {
        // Make the path absolute, in case the process later changes its working directory.
        let path = path::absolute(path)?;
        Ok(RealFolder { path, anchor: None })
    }

    /// Creates the data directory if necessary, and locks each of the files `names` in it.
    pub(super) fn lock(path: &Path, names: &[&str]) -> Result<(Self, Vec<FileLock>), StorageError> {
        let remedy = "choose a path where this user may create files";
        let folder = RealFolder::make(path)
            .map_err(|cause| failed("create the directory", path, cause, remedy))?;
        let locks = names.iter().map(|name| FileLock::take(path, name));
        Ok((folder, locks.collect::<Result<_, _>>()?))
    }

    /// Remembers the inode of the file `name`. The directory counts as [in
    /// place](Folder::is_in_place) as long as that name resolves to the same inode. The file must
    /// stay open, so that its inode number is not reused.
    pub(crate) fn recognize_by(&mut self, name: &'static str) {
        self.anchor = file_id(&self.path(name)).ok().map(|id| (name, id));
    }
}

impl Folder for RealFolder {
    fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let names = fs::read_dir(&self.path)?;
        names
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        let file = when_released(|| read_write().open(self.path(name)))?;
        Ok(Box::new(file))
    }

    /// Does not open the file, which on Windows would wait for a program that is copying it.
    fn length_of(&self, name: &str) -> io::Result<u64> {
        Ok(fs::metadata(self.path(name))?.len())
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        let path = self.path(name);
        let file = when_released(|| read_write().create(true).truncate(true).open(&path))?;
        Ok(Box::new(file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        when_released(|| fs::rename(self.path(from), self.path(to)))?;
        if cfg!(windows) {
            // Windows cannot fsync a directory, but on NTFS an fsync of the file also commits the
            // rename.
            self.open(to)?.sync()?;
        }
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        when_released(|| fs::remove_file(self.path(name)))
    }

    fn sync(&self) -> io::Result<()> {
        sync(&self.path)
    }

    fn sync_can_fail(&self) -> bool {
        !cfg!(windows)
    }

    fn random(&self) -> io::Result<u64> {
        getrandom::u64().map_err(io::Error::other)
    }

    fn is_in_place(&self) -> bool {
        use ErrorKind::{NotADirectory, NotFound, StaleNetworkFileHandle};
        let Some((name, known)) = self.anchor else {
            return true;
        };
        match file_id(&self.path(name)).map_err(|error| error.kind()) {
            Ok(found) => found == known,
            Err(kind) => !matches!(kind, NotFound | NotADirectory | StaleNetworkFileHandle),
        }
    }
}

/// The open options for all storage files. On Unix, only the owner can access a new file.
pub(crate) fn read_write() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Creates one folder, which is private to its owner.
fn create_private(folder: &Path) -> io::Result<()> {
    let builder = &mut fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(builder, 0o700);
    builder.create(folder)
}

/// A function that fsyncs a directory. Tests replace it.
type SyncFolder<'a> = &'a mut dyn FnMut(&Path) -> io::Result<()>;

/// Creates the directory and any missing ancestors, and makes the whole path durable.
fn make(folder: &Path, sync: SyncFolder<'_>) -> io::Result<()> {
    if folder.as_os_str().is_empty() {
        return Err(io::Error::new(ErrorKind::InvalidInput, "its path is empty"));
    }
    let missing: Vec<&Path> = folder
        .ancestors()
        // The last ancestor of a relative path is the empty path, meaning the working directory.
        .take_while(|path| !path.as_os_str().is_empty() && !path.is_dir())
        .collect();
    // The lock file is created after this function has succeeded, so it marks a durable path.
    if !folder.join(LOCK).exists() {
        sync_ancestors(missing.last().map_or(folder, |first| above(first)), sync)?;
    }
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
fn sync_parent(folder: &Path, sync: SyncFolder<'_>) -> io::Result<()> {
    match sync(above(folder)) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

/// Fsyncs the ancestors of an existing directory, within its file system. The directory may have
/// just been created without an fsync, by `mkdir -p` or by a process that was killed.
///
/// Skips ancestors that this process cannot fsync, because a node needs no access to them.
fn sync_ancestors(folder: &Path, sync: SyncFolder<'_>) -> io::Result<()> {
    use ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    const SKIPPED: [ErrorKind; 4] = [
        InvalidInput,
        PermissionDenied,
        ReadOnlyFilesystem,
        Unsupported,
    ];
    let Ok(folder) = folder.canonicalize() else {
        return Ok(());
    };
    let device = |path: &Path| file_id(path).ok().map(|(device, _)| device);
    let (own, ancestors) = (device(&folder), folder.ancestors().skip(1));
    for path in ancestors.take_while(|path| device(path) == own) {
        match sync(path) {
            Err(error) if SKIPPED.contains(&error.kind()) => {}
            synced => synced?,
        }
    }
    Ok(())
}

fn above(folder: &Path) -> &Path {
    match folder.parent() {
        None => folder,
        // A relative path of one component is in the current folder.
        Some(above) if above == Path::new("") => Path::new("."),
        Some(above) => above,
    }
}

fn sync(folder: &Path) -> io::Result<()> {
    if cfg!(windows) {
        // Windows has no directory fsync, and cannot open a directory like a file.
        return Ok(());
    }
    fs::File::open(folder)?.sync_all()
}

/// The lock file, which prevents two storages from using the same directory.
pub(crate) const LOCK: &str = "lock";

/// A file that is locked as long as this value exists.
pub(crate) struct FileLock(fs::File);

impl FileLock {
    /// Locks the file `name` in `folder`, creating it if necessary. Fails on platforms where std
    /// does not support `File::try_lock`, such as Android as of Rust 1.95.
    fn take(folder: &Path, name: &str) -> Result<FileLock, StorageError> {
        let path = folder.join(name);
        let fail = |cause: io::Error| {
            let remedy = write_access::remedy(&cause);
            let remedy = remedy.unwrap_or("check that this user may write to the directory");
            failed("lock", &path, cause, remedy)
        };
        let opened = when_released(|| read_write().create(true).truncate(false).open(&path));
        let file = opened.map_err(fail)?;
        match file.try_lock() {
            Ok(()) => Ok(FileLock(file)),
            Err(TryLockError::WouldBlock) => Err(StorageError::new(format!(
                "{} is in use: another node is running on it; stop that node if it is an earlier \
                 run of this one, and otherwise check the path: {OWN_DIRECTORY}",
                folder.display()
            ))),
            Err(TryLockError::Error(cause)) => Err(fail(cause)),
        }
    }
}

/// Unlocks explicitly, because closing the file may not release the lock. If another thread is
/// spawning a process, the child holds a duplicate descriptor, and with it the lock, until `exec`.
impl Drop for FileLock {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_of_an_unused_directory_is_made_durable() {
        for existing in ["", "a", "a/b", "a/b/data"] {
            let temporary = tempfile::tempdir().unwrap();
            let root = temporary.path().canonicalize().unwrap();
            fs::create_dir_all(root.join(existing)).unwrap();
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
