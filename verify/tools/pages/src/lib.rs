//! Reads the Markdown pages of the repository, for the tests of their links and commands.

mod command;
mod page;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};

pub use command::{Command, is_placeholder};
pub use page::{Mention, Page};

/// The hidden names that belong to the repository. Editors and file managers leave others.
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

/// The text of the file with this path from the root, with LF also in a checkout with CRLF.
///
/// # Panics
/// If it cannot be read.
pub fn read(path: &str) -> String {
    let text = fs::read_to_string(root().join(path));
    let text = text.unwrap_or_else(|why| panic!("{path}: {why}"));
    text.replace("\r\n", "\n")
}

/// Every file and folder of the repository, by its path from the root, with `/` on every system.
fn paths() -> Vec<String> {
    let (mut paths, mut folders) = (Vec::new(), vec![String::new()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root().join(&folder)).expect("a folder") {
            let entry = entry.expect("an entry");
            let name = entry.file_name().to_string_lossy().into_owned();
            if name == "target" || name.starts_with('.') && !HIDDEN.contains(&name.as_str()) {
                continue;
            }
            if entry.file_type().expect("a type").is_dir() {
                if folder.is_empty() && !DIRECTORIES.contains(&name.as_str()) {
                    continue;
                }
                folders.push(format!("{folder}{name}/"));
            }
            paths.push(format!("{folder}{name}"));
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

/// What a check has found.
#[derive(Debug, Default)]
pub struct Findings {
    checked: usize,
    faults: Vec<String>,
}

impl Findings {
    /// Checks commands. `check` returns `None` for one that does not concern it.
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

    /// Records the result of one item in a file.
    pub fn add(&mut self, file: &str, line: usize, item: &str, result: Result<(), String>) {
        self.checked += 1;
        if let Err(why) = result {
            // Usage and tips follow the first paragraph of clap's messages.
            let why = why.split("\n\n").next().unwrap_or_default().trim();
            self.faults.push(format!("{file}:{line}: `{item}`: {why}"));
        }
    }

    /// Fails if there is a fault, or if fewer items were checked than the pages are known to have.
    #[track_caller]
    pub fn assert_none(&self, at_least: usize) {
        assert!(self.faults.is_empty(), "\n{}\n", self.faults.join("\n"));
        let checked = self.checked;
        assert!(
            checked >= at_least,
            "only {checked} items were checked, not {at_least}: are the pages still recognised?"
        );
    }

    /// Fails unless the faults are exactly these, each given by its line and a part of its cause.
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
