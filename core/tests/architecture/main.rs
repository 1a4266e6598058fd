//! The rules for the structure of the source that neither Cargo nor clippy can enforce, and whether
//! the pages about it are current.

mod locks;
mod packages;
mod pages;
mod source;
mod words;

use biglock_scanner::names;
use source::{LIBRARY, sources, text_of};

/// The compiler denies unsafe code in every package. This test finds the exceptions.
#[test]
fn one_file_of_the_workspace_has_unsafe_code() {
    let is_unsafe = |source: &str| {
        source.contains("unsafe") && names(source).iter().any(|name| name.path == "unsafe")
    };
    let files = sources().filter(|(_, source)| is_unsafe(source));
    let files: Vec<String> = files.map(|(path, _)| path).collect();
    assert_eq!(files, ["verify/src/stacks.rs"]);
}

/// An edit that only moves an inlined function to another line compiles all its callers again. For
/// `cargo verify`, that takes minutes instead of seconds.
#[test]
fn the_checked_build_inlines_no_function_of_the_protocol() {
    const RIGHT: &str = "#[cfg_attr(not(debug_assertions), inline)]";
    for file in LIBRARY
        .iter()
        .filter(|it| it.path.starts_with("core/raft/"))
    {
        for name in file.names.iter().filter(|name| name.path == "inline") {
            let text = text_of(&file.path);
            let line = text.lines().nth(name.line - 1).unwrap().trim();
            let is_allowed = [RIGHT, "#[inline(never)]", "#[doc(inline)]"].contains(&line);
            assert!(is_allowed, "{}:{}: write {RIGHT}", file.path, name.line);
        }
    }
}
