//! The rules for the structure of the source that neither Cargo nor clippy can enforce, and whether
//! the pages about it are current.

mod build_times;
mod locks;
mod packages;
mod pages;
mod source;
mod words;

use source::{code_of, names, sources};

/// The compiler denies unsafe code in every package. This test finds the exceptions.
#[test]
fn one_file_of_the_workspace_has_unsafe_code() {
    let is_unsafe = |source: &str| names(source, "unsafe") && names(&code_of(source), "unsafe");
    let files = sources().filter(|(_, source)| is_unsafe(source));
    let files: Vec<String> = files.map(|(path, _)| path).collect();
    assert_eq!(files, ["verify/src/stacks.rs"]);
}
