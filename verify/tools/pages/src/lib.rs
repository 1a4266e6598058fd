//! Reads the Markdown pages of the repository, for the tests of their links and commands.

mod command;
mod page;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};

pub use command::{Command, is_placeholder};
pub use page::{Mention, Page};

/// The dotfiles and dot directories that belong to the repository. All others are skipped, because
/// editors and file managers create their own.
const HIDDEN: [&str; 5] = [".cargo", ".ci", ".config", ".gitattributes", ".gitignore"];

/// The top-level directories to search. A clone may have others, such as the output of
/// `cargo vendor`.
const DIRECTORIES: [&str; 8] = [
    ".cargo", ".ci", ".config", "benches", "core", "docs", "net-udp", "verify",
];

/// The directory of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// Reads a file, given its path relative to the repository root, and converts CRLF to LF.
///
/// # Panics
/// If the file cannot be read.
pub fn read(path: &str) -> String {
    let text = fs::read_to_string(root().join(path));
    let text = text.unwrap_or_else(|why| panic!("{path}: {why}"));
    text.replace("\r\n", "\n")
}

/// Lists every file and directory of the repository. The paths are relative to the repository root,
/// and use `/` as the separator on every platform.
fn paths() -> Vec<String> {
    let (mut paths, mut dirs) = (Vec::new(), vec![String::new()]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(root().join(&dir)).expect("a directory") {
            let entry = entry.expect("an entry");
            let name = entry.file_name().to_string_lossy().into_owned();
            if name == "target" || name.starts_with('.') && !HIDDEN.contains(&name.as_str()) {
                continue;
            }
            if entry.file_type().expect("a type").is_dir() {
                if dir.is_empty() && !DIRECTORIES.contains(&name.as_str()) {
                    continue;
                }
                dirs.push(format!("{dir}{name}/"));
            }
            paths.push(format!("{dir}{name}"));
        }
    }
    paths.sort();
    paths
}

/// Every Markdown page of the repository.
pub fn all() -> Vec<Page> {
    let paths = paths().into_iter().filter(|path| path.ends_with(".md"));
    paths.map(|path| Page::parse(&path, &read(&path))).collect()
}

/// The result of a documentation check: how many items it examined, and the errors that it found.
#[derive(Debug, Default)]
pub struct Findings {
    checked: usize,
    faults: Vec<String>,
}

impl Findings {
    /// Runs `check` on every command in `pages`. `check` returns `None` to skip a command.
    pub fn of_commands(
        pages: &[Page],
        check: impl Fn(&Command) -> Option<Result<(), String>>,
    ) -> Findings {
        let mut findings = Findings::default();
        for page in pages {
            for command in &page.commands {
                let Some(result) = check(command) else {
                    continue;
                };
                let result = result.or_else(|why| command.excuse(why));
                findings.add(&page.path, command.line, &command.words.join(" "), result);
            }
        }
        findings
    }

    /// Records the result of checking one item, such as a link or a command.
    pub fn add(&mut self, file: &str, line: usize, item: &str, result: Result<(), String>) {
        self.checked += 1;
        if let Err(why) = result {
            // Keep only the first paragraph, because clap appends usage and tips to its errors.
            let why = why.split("\n\n").next().unwrap_or_default().trim();
            self.faults.push(format!("{file}:{line}: `{item}`: {why}"));
        }
    }

    /// Asserts that no errors were found, and that at least `at_least` items were checked. The
    /// minimum keeps a test from passing just because the parser no longer finds any items.
    #[track_caller]
    pub fn assert_none(&self, at_least: usize) {
        assert!(self.faults.is_empty(), "\n{}\n", self.faults.join("\n"));
        let checked = self.checked;
        assert!(
            checked >= at_least,
            "only {checked} items were checked, not {at_least}: are the pages still recognised?"
        );
    }

    /// Asserts that exactly the `expected` errors were found, in order. Each is given as a line
    /// number and a substring of the error message.
    #[track_caller]
    pub fn assert_faults(&self, expected: &[(usize, &str)]) {
        let is = |(fault, (line, cause)): (&String, &(usize, &str))| {
            let (place, why) = fault.split_once("`: ").unwrap_or_default();
            place.contains(&format!(":{line}: ")) && why.contains(cause)
        };
        assert!(
            self.faults.len() == expected.len() && self.faults.iter().zip(expected).all(is),
            "expected {expected:?}, found:\n{}\n",
            self.faults.join("\n")
        );
    }
}
