//! Reads the files of the repository.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use biglock_scanner::File;

/// The text of a file, with LF also in a checkout with CRLF.
pub fn text_of(path: &str) -> String {
    let text = fs::read_to_string(root().join(path)).unwrap_or_else(|why| panic!("{path}: {why}"));
    text.replace("\r\n", "\n")
}

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Every Rust file of the repository, with its path from the root.
pub fn sources() -> impl Iterator<Item = (String, String)> {
    let files = |dir| biglock_scanner::files(&root().join(dir), &["rs"]).unwrap();
    let files = ["benches", "core", "net-udp", "verify"]
        .into_iter()
        .flat_map(files);
    files.map(|file| {
        let path = file.strip_prefix(root()).unwrap().to_string_lossy();
        (path.replace('\\', "/"), text_of(&path))
    })
}

/// The files that users compile into `biglock` and `biglock-udp`.
pub static LIBRARY: LazyLock<Vec<File>> = LazyLock::new(|| {
    let library = sources().filter(|(path, _)| {
        let has = |name| path.split('/').any(|part| part == name);
        let is_library = has("src") && !["bin", "tests", "tests.rs"].into_iter().any(has);
        is_library && (path.starts_with("core/") || path.starts_with("net-udp/"))
    });
    library
        .map(|(path, text)| File::parse(&path, &text).unwrap())
        .collect()
});
