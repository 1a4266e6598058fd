//! The Raft of the paper meets the extensions only at a few calls.
//!
//! The compiler keeps `paper/` from the state of the extensions. It cannot keep it from their
//! public methods and types.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The only lines in which the rules name the extensions: imports, and the fields for their state.
const ALLOWED_LINES: [&str; 9] = [
    "use crate::extensions::events;",
    "use crate::extensions::events::{self, Extensions};",
    "use crate::extensions::events::LeaderExtensions;",
    "use crate::extensions::events::SessionExtensions;",
    "pub(crate) ext: Extensions,",
    "pub(crate) ext: LeaderExtensions,",
    "pub(crate) ext: SessionExtensions,",
    "ext: Extensions::default(),",
    "ext: Default::default(),",
];

fn read(path: &str) -> String {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    fs::read_to_string(source.join(path)).expect(path)
}

/// The Rust files in this directory of `src/`, without tests and hidden files.
fn files_in(dir: &str) -> Vec<String> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = Vec::new();
    for entry in fs::read_dir(source.join(dir)).expect(dir) {
        let name = entry.unwrap().file_name().into_string().unwrap();
        if name.starts_with("tests") || name.starts_with('.') {
            continue;
        }
        let path = format!("{dir}{name}");
        if source.join(&path).is_dir() {
            files.extend(files_in(&format!("{path}/")));
        } else if name.ends_with(".rs") {
            files.push(path);
        }
    }
    files
}

/// The lines of a file without comments and indentation.
fn code_of(path: &str) -> Vec<String> {
    let code = |line: &str| line.split("//").next().unwrap().trim().to_owned();
    read(path).lines().map(code).collect()
}

fn code_of_module(name: &str) -> Vec<String> {
    let mut files = files_in(&format!("{name}/"));
    files.push(format!("{name}.rs"));
    files.iter().flat_map(|path| code_of(path)).collect()
}

fn words(line: &str) -> Vec<&str> {
    let words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.filter(|word| !word.is_empty()).collect()
}

/// The functions, constants and types that these lines define, except private ones.
fn defined_in(code: &[String]) -> BTreeSet<String> {
    let name = |line: &String| {
        let words = words(line);
        let is_kind = |word: &&str| ["fn", "const", "struct", "enum", "type"].contains(word);
        let kind = words.iter().rposition(is_kind)?;
        Some(words.get(kind + 1)?.to_string())
    };
    let visible = code.iter().filter(|line| line.starts_with("pub"));
    visible.filter_map(name).collect()
}

/// What only the extensions define, apart from the events.
fn names_of_extensions() -> BTreeSet<String> {
    let mut names = defined_in(&code_of_module("extensions"));
    let shared = defined_in(&code_of_module("paper"));
    let events = defined_in(&code_of("extensions/events.rs"));
    names.retain(|name| !shared.contains(name) && !events.contains(name));
    names
}

/// Whether this line uses an extension in another way than by a call of an event.
fn crosses_boundary(line: &str, names: &BTreeSet<String>) -> bool {
    // `Body::Introduction` is a variant of the messages, not the type of that name.
    let code = line.replace("Body::Introduction", "");
    let is_use = |word: &str| {
        let is_type = word.starts_with(char::is_uppercase);
        let is_call =
            code.contains(&format!(".{word}(")) || code.contains(&format!("Raft::{word}"));
        ["extensions", "ext"].contains(&word) || (names.contains(word) && (is_type || is_call))
    };
    !ALLOWED_LINES.contains(&line) && words(&code).into_iter().any(is_use)
}

#[test]
fn the_paper_calls_each_event_once() {
    let paper = code_of_module("paper");
    let rules = paper.iter().filter(|line| !line.starts_with("use "));
    let uses = rules.flat_map(|line| line.split("events::").skip(1));
    let mut calls: Vec<&str> = uses.map(|rest| words(rest)[0]).collect();
    calls.sort_unstable();
    let events = defined_in(&code_of("extensions/events.rs"));
    assert_eq!(calls, Vec::from_iter(&events));
}

#[test]
fn the_paper_uses_the_extensions_in_no_other_way() {
    let names = names_of_extensions();
    let mut paper = code_of_module("paper");
    paper.retain(|line| crosses_boundary(line, &names));
    assert!(paper.is_empty(), "use an event instead: {paper:#?}");
}

#[test]
fn other_uses_of_an_extension_are_found() {
    let names = names_of_extensions();
    for line in [
        "if self.leader_has_ended() {",
        "self.for_each_follower(Raft::reads_entries_for);",
        "let version = StateVersion::LATEST;",
        "let state = &self.ext;",
        "use crate::extensions::events::committed;",
    ] {
        assert!(crosses_boundary(line, &names), "{line}");
    }
}

#[test]
fn the_page_of_the_package_lists_its_files() {
    let (page, files) = (read("lib.rs"), files_in(""));
    let quoted = page.split('`').skip(1).step_by(2);
    let paths: Vec<&str> = quoted
        .filter(|text| text.ends_with(".rs") || text.ends_with('/'))
        .collect();
    for path in &paths {
        let exists = files.iter().any(|file| file.starts_with(path));
        assert!(exists, "{path} does not exist");
    }
    // The two large directories are listed file by file.
    let is_part = |path: &&str| !["paper/", "extensions/"].contains(path);
    let parts: Vec<&str> = paths.into_iter().filter(is_part).collect();
    for file in files.iter().filter(|file| file.contains('/')) {
        let is_listed = parts.iter().any(|path| file.starts_with(path));
        assert!(is_listed, "{file} is missing");
    }
}
