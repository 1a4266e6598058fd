//! Reads source files as code, without comments and strings.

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
    let chars: Vec<char> = source.chars().collect();
    let starts = |at: usize, with: &str| chars[at..].starts_with(&with.chars().collect::<Vec<_>>());
    let (mut code, mut at) = (String::new(), 0);
    while at < chars.len() {
        let end = if starts(at, "//") {
            find(&chars, at, "\n")
        } else if starts(at, "/*") {
            find(&chars, at + 2, "*/") + 2
        } else if starts(at, "r#\"") {
            find(&chars, at + 3, "\"#") + 2
        } else if starts(at, "r\"") {
            find(&chars, at + 2, "\"") + 1
        } else if starts(at, "\"") {
            string_end(&chars, at + 1)
        } else if starts(at, "'\"'") {
            at + 3
        } else {
            code.push(chars[at]);
            at += 1;
            continue;
        };
        let end = end.min(chars.len());
        code.extend(
            chars[at..end]
                .iter()
                .map(|&c| if c == '\n' { c } else { ' ' }),
        );
        at = end;
    }
    code
}

fn find(chars: &[char], from: usize, what: &str) -> usize {
    let what: Vec<char> = what.chars().collect();
    let found = (from..chars.len()).find(|&at| chars[at..].starts_with(&what));
    found.unwrap_or(chars.len())
}

fn string_end(chars: &[char], mut at: usize) -> usize {
    while at < chars.len() && chars[at] != '"' {
        at += if chars[at] == '\\' { 2 } else { 1 };
    }
    at + 1
}

/// The text of a file, with LF also in a checkout with CRLF.
pub fn text_of(file: &Path) -> String {
    let text = fs::read_to_string(file).unwrap_or_else(|why| panic!("{}: {why}", file.display()));
    text.replace("\r\n", "\n")
}

/// Every file in `core/src`, with its path relative to that folder.
pub fn sources() -> Vec<(String, String)> {
    sources_of(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"))
}

/// Every source file in this folder, with its relative path. Skips build results.
pub fn sources_of(root: &Path) -> Vec<(String, String)> {
    fn walk(dir: &Path, files: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(dir).expect("a folder") {
            let path = entry.expect("an entry").path();
            if path.is_dir() && path.file_name().is_some_and(|name| name != "target") {
                walk(&path, files);
            } else if path.extension().is_some_and(|kind| kind == "rs") {
                files.push(path);
            }
        }
    }
    let mut files = Vec::new();
    walk(root, &mut files);
    let name = |file: &Path| {
        let parts = file.strip_prefix(root).expect("under the root").iter();
        parts
            .map(|part| part.to_string_lossy())
            .collect::<Vec<_>>()
            .join("/")
    };
    let read = |file: &PathBuf| (name(file), text_of(file));
    files.iter().map(read).collect()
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
