//! The files of a node's folder, behind traits, so that tests can use a disk that fails.

use std::fmt;
use std::fs::{self, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{self, Path, PathBuf};

use super::error::failed;
use super::held_files::when_released;
use crate::StorageError;

/// An open file.
pub trait File: Read + Write + Seek + Send + fmt::Debug {
    /// Returns when all written bytes, and the length of the file, are durable.
    fn sync(&mut self) -> io::Result<()>;

    /// Writes all of `bytes` at this offset.
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.seek(SeekFrom::Start(offset))?;
        self.write_all(bytes)
    }

    /// Removes everything from this offset on.
    fn shorten(&mut self, length: u64) -> io::Result<()>;

    /// The length of the file. Moves the position to the end.
    fn length(&mut self) -> io::Result<u64> {
        self.seek(SeekFrom::End(0))
    }

    /// The number of names of the file, in this directory and in others, if the system reports it.
    fn names(&self) -> u64 {
        0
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

    /// Creates an empty file, or empties an existing one.
    fn create(&self, name: &str) -> io::Result<Box<dyn File>>;

    /// Renames a file. Replaces a file that has the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Returns when all names are durable. Syncing a file does not do that.
    fn sync(&self) -> io::Result<()>;

    /// A number for an identity or a salt, which no other directory or file has.
    fn random(&self) -> io::Result<u64>;

    /// False if its path is known to lead to no directory any more, or to another one.
    fn is_in_place(&self) -> bool {
        true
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
        // If it is unknown, there may be any number.
        self.metadata().map_or(u64::MAX, |known| known.nlink())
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
    /// The file by which the folder is recognized.
    anchor: Option<(&'static str, FileId)>,
}

/// The device of a file, and its number there. Zero where the system does not report them.
type FileId = (u64, u64);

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
    /// Creates the folder and its parents, if they do not exist, with durable names.
    pub(crate) fn make(path: &Path) -> io::Result<RealFolder> {
        make(path)?;
        // A relative path must not change its meaning with the current folder of the process.
        let path = path::absolute(path)?;
        Ok(RealFolder { path, anchor: None })
    }

    /// Creates the folder of a storage if necessary, and locks these files in it.
    pub(super) fn lock(path: &Path, names: &[&str]) -> Result<(Self, Vec<FileLock>), StorageError> {
        let remedy = "choose a path where this user may create files";
        let folder = RealFolder::make(path)
            .map_err(|cause| failed("create the directory", path, cause, remedy))?;
        let locks = names.iter().map(|name| FileLock::take(path, name));
        Ok((folder, locks.collect::<Result<_, _>>()?))
    }

    /// From now on the folder is [in place](Folder::is_in_place) as long as it has this very file.
    /// The file must stay open, so that no other one gets its number.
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

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        let path = self.path(name);
        let file = when_released(|| read_write().create(true).truncate(true).open(&path))?;
        Ok(Box::new(file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        when_released(|| fs::rename(self.path(from), self.path(to)))?;
        if cfg!(windows) {
            // Windows cannot sync a folder. NTFS commits the name together with the file.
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

/// The options with which the storage opens each file. A new one is private to its owner.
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

/// Creates the folder and those above it that do not exist yet, and makes their names durable.
fn make(folder: &Path) -> io::Result<()> {
    if folder.as_os_str().is_empty() {
        return Err(io::Error::new(ErrorKind::InvalidInput, "its path is empty"));
    }
    let missing: Vec<&Path> = folder
        .ancestors()
        // A relative path ends in an empty one: the current folder.
        .take_while(|path| !path.as_os_str().is_empty() && !path.is_dir())
        .collect();
    for path in missing.into_iter().rev() {
        match create_private(path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            // Another process may have created it.
            Err(_) if !path.is_dir() => {
                let what = format!("{} exists and is not a directory", path.display());
                return Err(io::Error::new(ErrorKind::AlreadyExists, what));
            }
            _ => sync(above(path))?,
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
        // Windows has no such call, and cannot open a folder like a file.
        return Ok(());
    }
    fs::File::open(folder)?.sync_all()
}

/// The file whose lock keeps a second storage out of a folder.
pub(crate) const LOCK: &str = "lock";

/// A file that is locked as long as this value exists.
pub(crate) struct FileLock(fs::File);

impl FileLock {
    /// Locks a file of the folder, which it creates if necessary.
    fn take(folder: &Path, name: &str) -> Result<FileLock, StorageError> {
        let path = folder.join(name);
        let remedy = "check that this user may write to the directory";
        let fail = |cause| failed("lock", &path, cause, remedy);
        let opened = when_released(|| read_write().create(true).truncate(false).open(&path));
        let file = opened.map_err(fail)?;
        match file.try_lock() {
            Ok(()) => Ok(FileLock(file)),
            Err(TryLockError::WouldBlock) => Err(StorageError::new(format!(
                "{} is in use: another node is running on it; stop that node, or give this one a \
                 directory of its own",
                folder.display()
            ))),
            Err(TryLockError::Error(cause)) => Err(fail(cause)),
        }
    }
}

/// Closing the file is not enough. A child process that another thread starts has a copy of the
/// descriptor until its `exec`, and the lock lasts as long as any copy.
impl Drop for FileLock {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}
