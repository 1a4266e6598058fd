//! In-memory copies of a state machine's files, used to simulate what a crash leaves on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

pub(super) const FILES: &str = "the check gets an empty directory, and can copy the files in it";

/// To simulate torn writes, the data that a batch appends to a file is cut into up to this many
/// pieces.
const CUTS: usize = 16;

/// A copy of a directory tree. Maps each relative path to the file's contents, or to `None` for a
/// directory.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Files(BTreeMap<PathBuf, Option<Vec<u8>>>);

impl Files {
    /// Copies a directory tree. The state machine may have a background thread that modifies it, so
    /// this rereads until two copies match, up to 100 times.
    pub(super) fn read(dir: &Path) -> io::Result<Files> {
        let mut files = Files::default();
        for _ in 0..100 {
            let mut again = Files::default();
            again.add(dir, PathBuf::new())?;
            if again == files {
                break;
            }
            files = again;
        }
        Ok(files)
    }

    fn add(&mut self, root: &Path, name: PathBuf) -> io::Result<()> {
        let path = root.join(&name);
        let added = fs::symlink_metadata(&path).and_then(|kind| {
            if kind.is_file() {
                self.0.insert(name, Some(fs::read(&path)?));
            } else if kind.is_dir() || name.as_os_str().is_empty() {
                for entry in fs::read_dir(&path)? {
                    self.add(root, name.join(entry?.file_name()))?;
                }
                self.0.insert(name, None);
            }
            Ok(())
        });
        match added {
            Err(why) if why.kind() == ErrorKind::NotFound => Ok(()),
            // The file is opened exclusively, or locked.
            Err(why) if cfg!(windows) && matches!(why.raw_os_error(), Some(32 | 33)) => Ok(()),
            added => added,
        }
    }

    /// Creates a new directory with these files.
    pub(super) fn write(&self, dir: &Path) -> io::Result<()> {
        dir.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::create_dir(dir)?;
        // A directory sorts before its files, so it is created first.
        self.0.iter().try_for_each(|(name, bytes)| match bytes {
            Some(bytes) => fs::write(dir.join(name), bytes),
            None => fs::create_dir_all(dir.join(name)),
        })
    }

    fn bytes(&self, name: &Path) -> Option<&Vec<u8>> {
        self.0.get(name)?.as_ref()
    }

    /// The files that were created, deleted or modified between `self` and `after`.
    pub(super) fn changed<'a>(&'a self, after: &'a Files) -> Vec<&'a Path> {
        let names: BTreeSet<_> = self.0.keys().chain(after.0.keys()).collect();
        let names = names.into_iter().map(PathBuf::as_path);
        let changed = names.filter(|name| self.bytes(name) != after.bytes(name));
        changed.collect()
    }

    /// Sets the modification time of these files in `dir` to 1970, where the system permits it.
    pub(super) fn reset_times(&self, dir: &Path) {
        for name in self.0.keys() {
            let _ = fs::File::open(dir.join(name)).and_then(|file| file.set_modified(UNIX_EPOCH));
        }
    }

    /// Whether the difference between the copies `self` and `after` accounts for every write to
    /// `dir` since [`reset_times`](Files::reset_times).
    ///
    /// The copies miss temporary changes, such as a journal that was created and deleted in
    /// between. A crash simulated without that journal would be unrealistic. So this returns false
    /// if a directory, or a file with unchanged contents, has a new modification time.
    pub(super) fn shows_all_writes(&self, after: &Files, dir: &Path) -> bool {
        let time = |name| fs::metadata(dir.join(name)).and_then(|file| file.modified());
        let mut equal = (self.0.keys()).filter(|name| self.bytes(name) == after.bytes(name));
        equal.all(|name| time(name).is_ok_and(|time| time == UNIX_EPOCH))
    }

    /// Simulates crashes partway through the writes that turned `self` into `after`. For each crash
    /// point, returns a description and two possible sets of files, because two changed files could
    /// have been written in either order.
    pub(super) fn cuts(&self, after: &Files) -> Vec<(String, [Files; 2])> {
        let with = |files: &Files, name: &Path, bytes: Option<&[u8]>| {
            let mut files = files.clone();
            files.0.insert(name.into(), bytes.map(Vec::from));
            files
        };
        let (changed, mut cuts) = (self.changed(after), Vec::new());
        if changed.len() > 2 {
            return cuts;
        }
        for name in &changed {
            let (Some(old), Some(new)) = (self.bytes(name), after.bytes(name)) else {
                return Vec::new();
            };
            if new.starts_with(old) {
                let step = (new.len() - old.len()).div_ceil(CUTS);
                for end in (old.len()..new.len()).step_by(step).skip(1) {
                    let what = format!("a part of what it appends to `{}`", name.display());
                    let cut = |files| with(files, name, Some(&new[..end]));
                    cuts.push((what, [self, after].map(cut)));
                }
            }
        }
        if let [one, other] = changed[..] {
            let (first, second) = (one.display(), other.display());
            let what = format!("the write to only one of `{first}` and `{second}`");
            let only = |name| with(self, name, after.bytes(name).map(Vec::as_slice));
            cuts.push((what, [one, other].map(only)));
        }
        cuts
    }
}

/// Runs `write` with the file `name` temporarily replaced by a directory, so that opening or
/// replacing the file fails. Then restores the file, and returns whether `write` failed.
pub(super) fn fails_without<E>(
    dir: &Path,
    name: &Path,
    write: impl FnOnce() -> Result<(), E>,
) -> io::Result<bool> {
    let (path, aside) = (dir.join(name), dir.with_extension("aside"));
    let exists = path.exists();
    if exists && fs::rename(&path, &aside).is_err() || fs::create_dir(&path).is_err() {
        return Ok(false);
    }
    let has_failed = write().is_err();
    // If our placeholder directory is gone, `write` has moved it, mistaking it for the file. A real
    // crash could not cause that, so return false to make the caller skip this case.
    let is_in_place = fs::remove_dir(&path).is_ok();
    if exists {
        fs::rename(&aside, &path)?;
    }
    Ok(has_failed && is_in_place)
}
