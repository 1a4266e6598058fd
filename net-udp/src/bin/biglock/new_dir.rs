//! Creates the new data directory for `biglock recover` and `biglock restore`. A marker file keeps
//! nodes from starting on a half-written directory, and a failed command removes what it added.

use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::path::{self, Path, PathBuf};

use anyhow::{anyhow, bail, ensure};
use biglock::disk_parts::{self, UNFINISHED, is_generated, unfinished_message};
use biglock::storage::write_access;
use biglock::{NodeId, Term};

use crate::{errors, shell, value_parsers};

/// The name of the lock file. A running node locks both this file and one of its data files.
pub const LOCK: &str = "lock";

/// A data directory that is being filled. Unless it is [completed](NewDirectory::complete),
/// dropping this guard deletes the files and directories that were added.
pub struct NewDirectory {
    path: PathBuf,
    /// The directories that `begin` had to create, deepest first.
    created: Vec<PathBuf>,
    /// The names that were already in the directory, which the cleanup on drop must keep. `None`
    /// disables file cleanup: until the directory is claimed, and once the marker is removed.
    found: Option<Vec<OsString>>,
}

impl NewDirectory {
    /// Creates the directory if necessary, and marks it as unfinished. An existing directory must
    /// not hold a node's data, but may contain unrelated entries such as `lost+found`.
    pub fn begin(path: &Path) -> anyhow::Result<NewDirectory> {
        value_parsers::check_path("into", path)?;
        let cannot = cannot_write(path);
        let whole = path::absolute(path).map_err(&cannot)?;
        let missing = (whole.ancestors()).take_while(|path| path.symlink_metadata().is_err());
        let mut dir = NewDirectory {
            created: missing.map(Into::into).collect(),
            path: whole,
            found: None,
        };
        let mut private = DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut private, 0o700);
        private.recursive(true).create(&dir.path).map_err(&cannot)?;
        refuse_unfinished(path)?;
        // Check before `claim` too, so that a mistyped path puts no marker in a node's directory.
        list_unused(path)?;
        dir.claim()?;
        for above in dir.created.iter().filter_map(|created| created.parent()) {
            match sync(above) {
                // Like a node, this command needs no permission to list the parent.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
                synced => synced.map_err(&cannot)?,
            }
        }
        sync(dir.path()).map_err(&cannot)?;
        Ok(dir)
    }

    /// Creates the marker, and only then lists the directory. The marker keeps nodes and other
    /// commands out, so all data files that appear later belong to this command.
    fn claim(&mut self) -> anyhow::Result<()> {
        self.create(UNFINISHED.as_ref())
            .map_err(cannot_write(&self.path))?;
        let found = list_unused(&self.path)
            .inspect_err(|_| drop(fs::remove_file(self.path.join(UNFINISHED))))?;
        self.found = Some(found);
        Ok(())
    }

    /// The absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Creates a file that only its owner can read.
    pub fn create(&self, name: &Path) -> io::Result<File> {
        let mut options = File::options();
        // Create the marker file exclusively, so that two processes cannot fill the same directory.
        options.create_new(name == Path::new(UNFINISHED));
        options.write(true).create(true).truncate(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        options.open(self.path.join(name))
    }

    /// Removes the marker file so that a node can use the directory, and disables cleanup on drop.
    pub fn complete(mut self) -> anyhow::Result<()> {
        sync(&self.path)
            .and_then(|()| fs::remove_file(self.path.join(UNFINISHED)))
            .map_err(cannot_write(&self.path))?;
        // A node may start from now on, so not even a failure may delete the files.
        (self.found, self.created) = (None, Vec::new());
        let what = format!("{} was filled, but may not be durable", self.path.display());
        sync(&self.path).map_err(|why| errors::with_remedy(why, &what, "check the disk"))
    }
}

impl Drop for NewDirectory {
    fn drop(&mut self) {
        if let Some(found) = &self.found {
            let mut added = names(&self.path).unwrap_or_default();
            added.retain(|name| !found.contains(name) && name.to_str().is_some_and(is_generated));
            added.push(UNFINISHED.into());
            // Stop at the first error. The `UNFINISHED` marker is deleted last, so it remains if
            // any other file could not be deleted.
            let _ = (added.iter()).try_for_each(|name| fs::remove_file(self.path.join(name)));
        }
        for created in &self.created {
            let _ = fs::remove_dir(created);
        }
    }
}

/// The error for a failed write to the new directory.
pub fn cannot_write(dir: &Path) -> impl Fn(io::Error) -> anyhow::Error {
    move |why| {
        anyhow!(
            "cannot write to {}: {}",
            dir.display(),
            write_access::explain(why)
        )
    }
}

/// Lists a directory's entries. Fails if the directory has a node's data or a file that the storage
/// would destroy, or if a node is using it.
fn list_unused(dir: &Path) -> anyhow::Result<Vec<OsString>> {
    // A starting node takes the lock, looks for the marker, and only then writes its first data.
    let is_locked = File::open(dir.join(LOCK))
        .is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)));
    let path = dir.display();
    let found = names(dir).map_err(cannot_write(dir))?;
    if let Some(name) = found.iter().find(|name| has_data(dir, name)) {
        let name = name.display();
        bail!("{path} is not empty, it contains a node's file {name}: choose a new directory");
    }
    ensure!(!is_locked, "{path} is in use: choose a new directory");
    let texts = found.iter().map(|name| name.to_string_lossy().into_owned());
    disk_parts::refuse_reserved_names(dir, &Vec::from_iter(texts))?;
    Ok(found)
}

/// Returns instructions for starting a new cluster from the completed data directory.
pub fn next_steps(id: NodeId, dir: &Path) -> String {
    format!(
        "Start {id} with `--data {}` and only itself in `--peers`. Then create each other node \
         with `biglock init --join` and a new data directory, start it, and add it as a member.",
        shell::path(dir)
    )
}

/// Fails if `restore` or `recover` is still filling the directory, or was killed while doing so.
pub fn refuse_unfinished(dir: &Path) -> anyhow::Result<()> {
    ensure!(!dir.join(UNFINISHED).exists(), unfinished_message(dir));
    Ok(())
}

/// Lists the names of a directory's entries.
pub fn names(dir: &Path) -> io::Result<Vec<OsString>> {
    let entries = fs::read_dir(dir)?;
    entries.map(|entry| Ok(entry?.file_name())).collect()
}

/// Whether the file `name` holds a node's durable data. Temporary, empty and lock files do not.
fn has_data(dir: &Path, name: &OsString) -> bool {
    let metadata = dir.join(name).metadata();
    is_data_file(name) && metadata.is_ok_and(|file| file.is_file() && file.len() > 0)
}

/// Whether `name` is that of a file for a node's durable data, and not of a temporary or lock file.
pub fn is_data_file(name: &OsStr) -> bool {
    name.to_str().is_some_and(disk_parts::is_data_file)
}

fn sync(dir: &Path) -> io::Result<()> {
    // Skip the directory fsync on Windows, which cannot open a directory like a file.
    if cfg!(unix) {
        File::open(dir)?.sync_all()
    } else {
        Ok(())
    }
}

/// Where the terms of a new cluster begin.
#[derive(Debug, clap::Args)]
pub struct NewTerms {
    /// Start the new cluster's terms above this one. They come from the clock, so this is needed
    /// only if terms are your fencing tokens, and the clock is behind or an earlier restore had
    /// this flag. Pass the highest token ever issued
    #[arg(long, value_name = "TERM", value_parser = term)]
    above_term: Option<Term>,
}

impl NewTerms {
    /// The term that all terms of the new cluster must exceed; 0 without `--above-term`.
    pub fn above(&self) -> Term {
        self.above_term.unwrap_or_default()
    }
}

fn term(text: &str) -> Result<Term, String> {
    let term = text.parse().map(Term);
    let term = term.map_err(|_| "a term is expected: write for example 5000")?;
    biglock::check_next_term(term).map(|()| term)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Resumes a command that found the directory unused, and stalled before creating its marker.
    fn assert_late_claim_changes_nothing(path: &Path, words: &str) {
        let list = || std::collections::BTreeSet::from_iter(names(path).unwrap());
        let before = list();
        let mut late = NewDirectory {
            path: path.into(),
            created: vec![path.into()],
            found: None,
        };
        let why = late.claim().unwrap_err().to_string();
        assert!(why.contains(words), "{why}");
        drop(late);
        assert_eq!(list(), before);
    }

    #[test]
    fn a_stalled_command_keeps_the_files_of_another_command() {
        let dir = tempfile::tempdir().unwrap();
        let other = NewDirectory::begin(dir.path()).unwrap();
        biglock::DiskStorage::open_unfinished(other.path(), NodeId(1)).unwrap();
        assert_late_claim_changes_nothing(dir.path(), "cannot write");
        other.complete().unwrap();
        assert_late_claim_changes_nothing(dir.path(), "is not empty");
    }

    #[test]
    fn a_stalled_command_gives_way_to_a_node_that_has_no_data_yet() {
        let dir = tempfile::tempdir().unwrap();
        let lock = File::create(dir.path().join(LOCK)).unwrap();
        lock.try_lock().unwrap();
        assert_late_claim_changes_nothing(dir.path(), "is in use");
    }
}
