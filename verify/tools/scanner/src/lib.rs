//! Reads Rust source without type information. Comments and strings never count as code.

mod calls;

use std::io;
use std::path::{Path, PathBuf};

use proc_macro2::{TokenStream, TokenTree};
use walkdir::{DirEntry, WalkDir};

pub use calls::{Call, File, Wrapper};

/// Lists the files below `dir` with one of these extensions, sorted by name. Skips Cargo's
/// `target`, and hidden entries, which may be unreadable: macOS's `._a.rs` is binary, and Emacs's
/// `.#a.rs` is a dangling symlink.
///
/// # Errors
/// If a directory cannot be read.
pub fn files(dir: &Path, extensions: &[&str]) -> io::Result<Vec<PathBuf>> {
    let is_source = |entry: &DirEntry| {
        let name = entry.file_name().as_encoded_bytes();
        let is_output = name == b"target" && entry.path().with_file_name("Cargo.toml").exists();
        !is_output && !name.starts_with(b".")
    };
    let entries = WalkDir::new(dir).min_depth(1).sort_by_file_name();
    let mut paths = Vec::new();
    for entry in entries.into_iter().filter_entry(is_source) {
        let path = entry?.into_path();
        let has = |extension: &&str| path.extension().is_some_and(|own| own == *extension);
        if extensions.iter().any(has) {
            paths.push(path);
        }
    }
    Ok(paths)
}

/// One occurrence of an identifier, a keyword, or the `*` of an import.
#[derive(Debug)]
pub struct Name {
    /// The path as far as this name. In `use a::{b, c::d}`, the last name has the path `a::c::d`.
    pub path: String,
    /// Its line, counted from 1.
    pub line: usize,
}

impl Name {
    /// The first segment of the path.
    pub fn root(&self) -> &str {
        self.path.split("::").next().unwrap_or_default()
    }

    /// The name itself, which is the last segment of the path.
    pub fn word(&self) -> &str {
        self.path.rsplit("::").next().unwrap_or_default()
    }
}

/// Lists all names in `code`, including those in macros. The code need not be a complete file, but
/// it has no names if a bracket or a literal does not end.
pub fn names(code: &str) -> Vec<Name> {
    let mut names = Vec::new();
    add_names(code.parse().unwrap_or_default(), "", &mut names);
    names
}

/// Inside the braces of `use a::{..}`, the `prefix` is `a::`.
fn add_names(tokens: TokenStream, prefix: &str, names: &mut Vec<Name>) {
    // The current path, with the colons that have followed it.
    let mut path = String::new();
    for token in tokens {
        let continues = path.ends_with("::") && !matches!(&path[..], "::" | "use::");
        let start = if continues { &path[..] } else { prefix };
        path = match &token {
            TokenTree::Punct(sign) if sign.as_char() == ':' => {
                path.push(':');
                continue;
            }
            TokenTree::Punct(sign) if sign.as_char() == '*' && continues => format!("{start}*"),
            TokenTree::Ident(word) => format!("{start}{word}"),
            TokenTree::Group(group) => {
                add_names(group.stream(), start, names);
                String::new()
            }
            _ => String::new(),
        };
        if !path.is_empty() {
            let (path, line) = (path.clone(), token.span().start().line);
            names.push(Name { path, line });
        }
    }
}
