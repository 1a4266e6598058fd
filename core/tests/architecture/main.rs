//! The structure of the source: which part may use which, and whether the pages about it are
//! current.

mod import_cycles;
mod locks;
mod pages;
mod source;
mod words;

use std::path::Path;

use source::{code_of, names, sources_of};

/// The compiler denies unsafe code in every package. This test finds the exceptions.
#[test]
fn one_file_of_the_workspace_has_unsafe_code() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut unsafe_files = Vec::new();
    for package in ["core", "net-udp", "verify", "benches"] {
        for folder in ["src", "tests", "benches", "examples"] {
            let folder = format!("{package}/{folder}");
            if !root.join(&folder).is_dir() {
                continue;
            }
            for (path, source) in sources_of(&root.join(&folder)) {
                if code_of(&source).lines().any(|line| names(line, "unsafe")) {
                    unsafe_files.push(format!("{folder}/{path}"));
                }
            }
        }
    }
    assert_eq!(unsafe_files, ["verify/src/stacks.rs"]);
}
