//! Creates the new data directory for `biglock recover` and `biglock restore`. A marker file keeps
//! nodes from starting on a half-written directory, and a failed command removes what it added.

use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::path::{self, Path, PathBuf};

use anyhow::{Context, bail, ensure};
use biglock::disk_parts::{COMMAND_NOTES, UNFINISHED, unfinished_message};
use biglock::{NodeId, Term};

use crate::{shell, value_parsers};

/// A data directory that is being filled. Unless it is [completed](NewFolder::complete), dropping
/// this guard deletes the files and directories that were added.
pub struct NewFolder {
    path: PathBuf,
    /// The directories that `begin` had to create, deepest first.
    created: Vec<PathBuf>,
    /// The names that were already in the directory, which the cleanup on drop must keep. `None`
    /// disables file cleanup: before the marker file is created, and after `complete`.
    found: Option<Vec<OsString>>,
}

impl NewFolder {
    /// Creates the directory if necessary, and marks it as unfinished. An existing directory must
    /// not hold a node's data, but may contain unrelated entries such as `lost+found`.
    pub fn begin(path: &Path) -> anyhow::Result<NewFolder> {
        value_parsers::check_path("into", path)?;
        let cannot = || format!("cannot write to {}", path.display());
        let whole = path::absolute(path).with_context(cannot)?;
        let missing = (whole.ancestors()).take_while(|path| path.symlink_metadata().is_err());
        let mut folder = NewFolder {
            created: missing.map(Into::into).collect(),
            path: whole,
            found: None,
        };
        let mut private = DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut private, 0o700);
        private
            .recursive(true)
            .create(&folder.path)
            .with_context(cannot)?;
        refuse_unfinished(path)?;
        let found = names(path).with_context(cannot)?;
        if let Some(name) = found.iter().find(|name| has_data(path, name)) {
            bail!(
                "{} is not empty, it contains a node's file {}: choose a new directory",
                path.display(),
                name.display()
            );
        }
        folder.create(UNFINISHED.as_ref()).with_context(cannot)?;
        folder.found = Some(found);
        let above = folder.created.iter().filter_map(|created| created.parent());
        (above.chain([folder.path()]).try_for_each(sync)).with_context(cannot)?;
        Ok(folder)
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
            .and_then(|()| sync(&self.path))
            .with_context(|| format!("cannot write to {}", self.path.display()))?;
        (self.found, self.created) = (None, Vec::new());
        Ok(())
    }
}

impl Drop for NewFolder {
    fn drop(&mut self) {
        if let Some(found) = &self.found {
            let mut added = names(&self.path).unwrap_or_default();
            added.retain(|name| {
                !found.contains(name) && (is_of_storage(name) || name == COMMAND_NOTES)
            });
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

/// Returns instructions for starting a new cluster from the completed data directory.
pub fn next_steps(id: NodeId, folder: &Path) -> String {
    format!(
        "Start {id} with `--data {}` and only itself in `--peers`. Then start each other node with \
         `--join`, a new ID and an empty data directory, and add it as a member.",
        shell::path(folder)
    )
}

/// Fails if `restore` or `recover` is still filling the directory, or was killed while doing so.
pub fn refuse_unfinished(folder: &Path) -> anyhow::Result<()> {
    ensure!(
        !folder.join(UNFINISHED).exists(),
        unfinished_message(folder)
    );
    Ok(())
}

/// Lists the names of a directory's entries.
pub fn names(folder: &Path) -> io::Result<Vec<OsString>> {
    let entries = fs::read_dir(folder)?;
    entries.map(|entry| Ok(entry?.file_name())).collect()
}

/// Whether the file `name` holds a node's durable data. Temporary, empty and lock files do not.
pub fn has_data(folder: &Path, name: &OsString) -> bool {
    let text = name.to_string_lossy();
    let is_lasting = text.ends_with(".biglock") || text.starts_with("biglock.");
    let metadata = folder.join(name).metadata();
    is_of_storage(name) && is_lasting && metadata.is_ok_and(|file| file.is_file() && file.len() > 0)
}

/// Whether `name` looks like the name of a file that `DiskStorage` creates.
pub fn is_of_storage(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    let (stem, ending) = name.rsplit_once('.').unwrap_or((&name, ""));
    match stem.split('-').next() {
        Some("log" | "snapshot" | "identity") => {
            ["biglock", "new", "next", "old"].contains(&ending)
        }
        _ => ["lock", "biglock.writes", "biglock.redb"].contains(&&*name),
    }
}

fn sync(folder: &Path) -> io::Result<()> {
    // Skip the directory fsync on Windows, which cannot open a directory like a file.
    if cfg!(unix) {
        File::open(folder)?.sync_all()
    } else {
        Ok(())
    }
}

/// Where the terms of a new cluster begin.
#[derive(Debug, clap::Args)]
pub struct NewTerms {
    /// Start the new cluster's terms above this one. If you use terms as fencing tokens, pass the
    /// highest one ever issued. Do not pass the Unix time instead: a new cluster skips up to 2^26
    /// terms, so a later restore or recovery could end up with lower terms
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
