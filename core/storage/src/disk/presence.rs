//! Checks that a directory has a node's data before it is opened, and none before it is created.

use std::path::Path;

use biglock_raft::NodeId;

use super::error::{REPLACE, failed, unreadable};
use super::files::{Directory, RealDirectory, is_missing};
use super::log::recovery::Recovered;
use super::log::segment;
use super::log::write_numbers::{self, LastWrites, WriteNumbers};
use super::names::{is_data_file, is_log, refuse_reserved_names};
use super::shared::Shared;
use super::snapshot::format;
use super::{identity, unfinished};
use crate::{StorageError, redb_import};

fn has_log(dir: &dyn Directory) -> Result<bool, StorageError> {
    let names = dir.names().map_err(unreadable(&dir.path("")))?;
    Ok(names.iter().any(|name| is_log(name)))
}

/// Whether the log is in a format that has always come with `biglock.writes`.
pub(super) fn had_write_numbers(dir: &dyn Directory) -> Result<bool, StorageError> {
    let names = dir.names().map_err(unreadable(&dir.path("")))?;
    Ok(!names.iter().any(|name| name == redb_import::DATABASE))
}

/// Whether a node has used this log. A crash while the directory is created leaves an empty log,
/// and no identity.
pub(super) fn has_run(dir: &dyn Directory, log: &Recovered) -> Result<bool, StorageError> {
    let names = dir.names().map_err(unreadable(&dir.path("")))?;
    Ok(log.state.now.writes > 0 || names.iter().any(|name| name == identity::FILE))
}

/// Lists a directory that may not exist, without creating it.
fn list(path: &Path) -> Result<(RealDirectory, Vec<String>), StorageError> {
    let remedy = "check the path, and that this user may read the directory";
    let unlisted = |cause| failed("list", path, cause, remedy);
    let dir = RealDirectory::at(path).map_err(unlisted)?;
    let names = match dir.names() {
        Err(error) if is_missing(&error) => Vec::new(),
        names => names.map_err(unlisted)?,
    };
    Ok((dir, names))
}

/// Fails if the directory is missing or has none of a node's files. This runs before the directory
/// is locked, so that nothing is created on an empty mount point.
pub(super) fn require_files(path: &Path, id: NodeId) -> Result<(), StorageError> {
    let (dir, names) = list(path)?;
    let is_own = |name: &String| is_data_file(name) || name == unfinished::UNFINISHED;
    if names.iter().any(is_own) {
        return Ok(());
    }
    Err(no_data(&dir, id))
}

/// Lists a directory for [`require_unused`]. This runs before the directory is locked, because the
/// locked files would make it look like that of an interrupted creation. If the directory cannot be
/// a node's, a reserved name fails already here, so that the directory stays unchanged.
pub(super) fn list_before_creation(path: &Path) -> Result<Vec<String>, StorageError> {
    // For any other path, creating the directory either succeeds or has the better error.
    if !path.is_dir() {
        return Ok(Vec::new());
    }
    let (_, names) = list(path)?;
    if !names.iter().any(|name| is_data_file(name)) {
        refuse_reserved_names(path, &names)?;
    }
    Ok(names)
}

/// Fails if creating a storage in the locked directory would destroy a node's data, or another
/// program's file among `names`. The node comes first, because its files must not be moved.
pub(super) fn require_unused(
    shared: &Shared,
    id: NodeId,
    names: &[String],
) -> Result<(), StorageError> {
    refuse_log(shared, id)?;
    refuse_remains(shared, id)?;
    refuse_reserved_names(&shared.dir.path(""), names)
}

/// Fails unless the locked directory has a log that a node may use.
pub(super) fn require_log(shared: &Shared, id: NodeId) -> Result<(), StorageError> {
    unfinished::check(shared, id)?;
    let dir = &shared.dir;
    if has_log(&**dir)? {
        return Ok(());
    }
    refuse_remains(shared, id)?;
    Err(no_data(&**dir, id))
}

/// Like [`refuse_lost_log`], but reads the write numbers itself.
fn refuse_remains(shared: &Shared, id: NodeId) -> Result<(), StorageError> {
    let dir = &shared.dir;
    let path = dir.path(write_numbers::FILE);
    let (_, last) = WriteNumbers::open(dir.clone()).map_err(unreadable(&path))?;
    refuse_lost_log(&**dir, id, last.as_ref())
}

/// Fails if the locked directory has a log, or another command is filling it.
fn refuse_log(shared: &Shared, id: NodeId) -> Result<(), StorageError> {
    unfinished::check(shared, id)?;
    if !has_log(&*shared.dir)? {
        return Ok(());
    }
    let path = shared.dir.path("");
    Err(StorageError::with_remedy(
        format!("{} already has a node's data", path.display()),
        "a directory is created only once: start its node, or give a new node a new directory",
    ))
}

/// Fails if a file proves that this directory, which has no log, once had one.
pub(super) fn refuse_lost_log(
    dir: &dyn Directory,
    id: NodeId,
    last: Option<&LastWrites>,
) -> Result<(), StorageError> {
    let Some(evidence) = evidence_of_log(dir, id, last)? else {
        return Ok(());
    };
    let path = dir.path(&segment::name(1));
    let problem = format!(
        "{} is missing, but {evidence} shows that this node has written to it",
        path.display()
    );
    Err(StorageError::with_remedy(problem, REPLACE))
}

/// The name of a file which proves that this directory once had a log, if there is one.
fn evidence_of_log(
    dir: &dyn Directory,
    id: NodeId,
    last: Option<&LastWrites>,
) -> Result<Option<String>, StorageError> {
    let names = dir.names().map_err(unreadable(&dir.path("")))?;
    if last.is_some_and(|last| last.acknowledged > 0) {
        return Ok(Some(write_numbers::FILE.into()));
    }
    // Snapshots and registries are written only once a log exists.
    if let Some(snapshot) = names.iter().find(|name| format::is_complete(name)) {
        return Ok(Some(snapshot.clone()));
    }
    let has_registry = names.iter().any(|name| name == identity::FILE)
        && identity::read(dir, id)?.is_some_and(|identity| identity.registry.is_some());
    Ok(has_registry.then(|| identity::FILE.into()))
}

/// The error for a directory without a node's data. It names the missing volume first, because
/// creating a new directory is the wrong answer to that.
fn no_data(dir: &dyn Directory, id: NodeId) -> StorageError {
    let problem = format!("{} has no node's data", dir.path("").display());
    let remedy = format!(
        "check that its volume is mounted, and that this is the right path. Only if {id} has never \
         run, create its directory once, with `biglock init` or `DiskStorage::create`. If its data \
         is lost, {REPLACE}"
    );
    StorageError::with_remedy(problem, &remedy)
}
