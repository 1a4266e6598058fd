//! Finds the files that have changed since a Git commit, and the planted bugs affected by those
//! changes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use super::bug::Bug;
use super::check::Check;
use super::source::{Source, is_test};

#[cfg(test)]
mod tests;

/// The files that differ between a Git commit and the working tree.
#[derive(Debug)]
pub struct Changes {
    root: PathBuf,
    /// Relative to `root`.
    files: BTreeSet<PathBuf>,
    source: Source,
}

impl Changes {
    /// Asks Git which files under `root` have changed since `revision`, including uncommitted
    /// changes and new files.
    ///
    /// # Errors
    /// If Git, the repository or the commit is missing. The message says how to fix the problem.
    pub fn since(root: &Path, revision: &str) -> Result<Changes, String> {
        Ok(Changes {
            root: root.into(),
            files: Git { root }.changed_since(revision)?,
            source: Source::read(root)?,
        })
    }

    /// Whether a changed file affects `bug`. The relevant files are the bug's page, the files that
    /// its diff patches, and the source of its cheapest check. With `also`, the sources of all
    /// checks listed on the page are relevant.
    ///
    /// A bug whose diff no longer applies always counts as affected, so that the run reports it.
    pub fn concern(&self, bug: &Bug, also: bool) -> bool {
        let page = bug.page.strip_prefix(&self.root).unwrap_or(&bug.page);
        let Ok(planted) = bug.plant_in(&self.source) else {
            return true;
        };
        let checks = bug.checks().chain(&bug.unseen);
        let mut checks = checks.take(if also { usize::MAX } else { 1 });
        self.files.contains(page)
            || planted.iter().any(|(path, _)| self.files.contains(path))
            || checks.any(|check| self.concern_check(check))
    }

    fn concern_check(&self, check: &Check) -> bool {
        let defined_in = match check {
            Check::Compiler(_) => return false,
            Check::Model(name) => self.files_of_model(name),
            Check::Test { target, name, .. } => self.files_of_test(target, name),
        };
        let mut changed = self.files.iter().filter(|path| is_rust(path));
        if defined_in.is_empty() {
            // No file contains the check's name, so the name must be generated. To be safe, assume
            // that any change under `verify` or to a test affects this check.
            changed.any(|path| path.starts_with("verify") || is_test(path))
        } else {
            // A change to a submodule in `a/` counts as a change to `a.rs`.
            changed.any(|path| {
                let is_part =
                    |file: &&Path| path == file || path.starts_with(file.with_extension(""));
                defined_in.iter().any(is_part)
            })
        }
    }

    fn files_of_model(&self, name: &str) -> Vec<&Path> {
        let with = |text: String| {
            let mut files = self.files_with(&text);
            files.retain(|path| path.starts_with("verify") && !is_test(path));
            files
        };
        let defining = with(format!("name: \"{name}\""));
        if defining.is_empty() {
            with(format!("\"{name}\""))
        } else {
            defining
        }
    }

    fn files_of_test(&self, target: &str, name: &str) -> Vec<&Path> {
        let (modules, function) = name.rsplit_once("::").unwrap_or(("", name));
        let mut files = self.files_with(&format!("fn {function}("));
        // Several files may define a function with this name. Prefer the files whose paths contain
        // the test's target and module names.
        for part in [target].into_iter().chain(modules.split("::")) {
            let has_part = |path: &&Path| path.with_extension("").iter().any(|its| its == part);
            if files.iter().any(has_part) {
                files.retain(has_part);
            }
        }
        files
    }

    fn files_with(&self, part: &str) -> Vec<&Path> {
        let files = self.source.files().filter(|(_, text)| text.contains(part));
        files.map(|(path, _)| path).collect()
    }
}

fn is_rust(path: &Path) -> bool {
    path.extension().is_some_and(|ext| ext == "rs")
}

/// Git, for the tree at `root`.
struct Git<'a> {
    root: &'a Path,
}

impl Git<'_> {
    fn changed_since(&self, revision: &str) -> Result<BTreeSet<PathBuf>, String> {
        let new = self.read(&["ls-files", "-z", "--others", "--exclude-standard"])?;
        let commit = format!("{revision}^{{commit}}");
        let commit = self.run(&["rev-parse", "--verify", "--end-of-options", &commit])?;
        if !commit.status.success() {
            return Err(format!(
                "--changed: git knows no commit {revision:?}. Name a commit, branch or tag, for \
                 example `--changed HEAD` for the uncommitted changes; `git log --oneline` lists \
                 the commits"
            ));
        }
        let commit = String::from_utf8_lossy(&commit.stdout);
        let diff = ["diff", "-z", "--name-only", "--no-renames", "--relative"];
        let changed = self.read(&[&diff[..], &[commit.trim(), "--"]].concat())?;
        let files = [&new, &changed].map(|files| files.split_terminator('\0'));
        Ok(files.into_iter().flatten().map(PathBuf::from).collect())
    }

    /// The output of a command that must succeed.
    fn read(&self, arguments: &[&str]) -> Result<String, String> {
        let output = self.run(arguments)?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(format!(
                "--changed needs a git repository, but `git {}` failed in {}: {}. Use a clone, or \
                 select bugs by name instead of --changed",
                arguments[0],
                self.root.display(),
                String::from_utf8_lossy(&output.stderr).trim()
            ))
        }
    }

    fn run(&self, arguments: &[&str]) -> Result<Output, String> {
        let mut git = Command::new("git");
        let output = git.current_dir(self.root).args(arguments).output();
        output.map_err(|e| {
            format!(
                "--changed needs git, which did not start: {e}. Install git, or select bugs by \
                 name instead of --changed"
            )
        })
    }
}
