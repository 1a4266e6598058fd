//! Reads the files of the repository, and source files as code without comments and strings.

use std::fs;
use std::path::{Path, PathBuf};

/// Whether this line contains the word, and not only as a part of another word.
pub fn names(line: &str, word: &str) -> bool {
    let part = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        let after = line[at + word.len()..].chars().next();
        let goes_on = word.ends_with(part) && after.is_some_and(part);
        !goes_on && !before.is_some_and(part)
    })
}

/// The source with comments and the contents of strings replaced by blanks. Line numbers stay.
pub fn code_of(source: &str) -> String {
    let (mut code, mut rest) = (String::new(), source);
    while let Some(first) = rest.chars().next() {
        let (skipped, after) = rest.split_at(comment_or_string_length(rest));
        if skipped.is_empty() {
            code.push(first);
            rest = &rest[first.len_utf8()..];
        } else {
            code.extend(skipped.chars().map(|c| if c == '\n' { c } else { ' ' }));
            rest = after;
        }
    }
    code
}

/// The length of the comment or the string with which `text` begins, or 0.
fn comment_or_string_length(text: &str) -> usize {
    let through = |from: usize, end: &str| {
        let found = text[from..].find(end);
        found.map_or(text.len(), |at| from + at + end.len())
    };
    match text.as_bytes() {
        [b'/', b'/', ..] => through(2, "\n"),
        [b'/', b'*', ..] => through(2, "*/"),
        [b'r', b'#', b'"', ..] => through(3, "\"#"),
        [b'r', b'"', ..] => through(2, "\""),
        [b'\'', b'"', b'\'', ..] => 3,
        bytes @ [b'"', ..] => {
            let mut at = 1;
            while at < bytes.len() && bytes[at] != b'"' {
                at += if bytes[at] == b'\\' { 2 } else { 1 };
            }
            text.len().min(at + 1)
        }
        _ => 0,
    }
}

/// The text of a file, with LF also in a checkout with CRLF.
pub fn text_of(file: &Path) -> String {
    let text = fs::read_to_string(file).unwrap_or_else(|why| panic!("{}: {why}", file.display()));
    text.replace("\r\n", "\n")
}

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The top-level directories to search. A clone may have others, such as the output of
/// `cargo vendor`.
const DIRECTORIES: [&str; 6] = [".ci", "benches", "core", "docs", "net-udp", "verify"];

/// The files and directories of the repository, by their paths from the root. A directory ends with
/// `/`.
fn repository_paths() -> Vec<String> {
    let (mut paths, mut dirs) = (Vec::new(), vec![String::new()]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(root().join(&dir)).expect("a directory") {
            let entry = entry.expect("an entry");
            let name = entry.file_name().to_string_lossy().into_owned();
            // Editors and file managers leave hidden files, which may be no text.
            if name == "target" || name.starts_with('.') && name != ".ci" {
                continue;
            }
            let mut path = format!("{dir}{name}");
            if entry.file_type().expect("a type").is_dir() {
                if dir.is_empty() && !DIRECTORIES.contains(&name.as_str()) {
                    continue;
                }
                path.push('/');
                dirs.push(path.clone());
            }
            paths.push(path);
        }
    }
    paths.sort();
    paths
}

/// Every Rust file of the repository, with its path from the root.
pub fn sources() -> impl Iterator<Item = (String, String)> {
    let paths = repository_paths().into_iter();
    let paths = paths.filter(|path| path.ends_with(".rs"));
    paths.map(|path| (path.clone(), text_of(&root().join(path))))
}

/// The files that users compile into `biglock` and `biglock-udp`.
pub fn library_sources() -> impl Iterator<Item = (String, String)> {
    sources().filter(|(path, _)| {
        let has = |name| path.split('/').any(|part| part == name);
        let is_library = has("src") && !["bin", "tests", "tests.rs"].into_iter().any(has);
        is_library && (path.starts_with("core/") || path.starts_with("net-udp/"))
    })
}

#[test]
fn a_word_is_a_whole_word() {
    assert!(names("use std::{fs, fmt};", "fs") && names("loom::thread", "loom"));
    assert!(names("use crate::node::X;", "crate::node") && names("clock.now()", "now()"));
    assert!(!names("#![forbid(unsafe_code)]", "unsafe") && !names("blooming", "loom"));
    assert!(!names("let offs = 1;", "fs") && !names("NodeId(1)", "Node"));
}

#[test]
fn only_code_counts() {
    let source = "a /* b\n// b */ c // d\n\"e \\\" f\" g r#\"h\" i\"# 'x' '\"' j";
    let code = code_of(source);
    let words: Vec<&str> = code.split_whitespace().collect();
    assert_eq!(words, ["a", "c", "g", "'x'", "j"]);
    assert_eq!(code.lines().count(), source.lines().count());
}
