//! Lists a directory of the checkout, ignoring hidden files left by editors and file managers.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Lists the subdirectories of `dir` and the files with one of these extensions, sorted by name.
/// Hidden entries are skipped, because they may be unreadable: macOS's `._a.rs` is binary, and
/// Emacs's `.#a.rs` is a dangling symlink.
pub(crate) fn list(dir: &Path, extensions: &[&str]) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        let has = |extension: &&str| path.extension().is_some_and(|own| own == *extension);
        if !is_hidden && (path.is_dir() || extensions.iter().any(has)) {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stray_files_are_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let stray = [
            ".DS_Store",
            "._a.rs",
            ".#a.rs",
            "a.rs~",
            "a.rs.orig",
            "Thumbs.db",
        ];
        for name in stray.into_iter().chain(["a.rs"]) {
            fs::write(path(name), [0xff]).unwrap();
        }
        for name in [".idea", "b"] {
            fs::create_dir(path(name)).unwrap();
        }
        assert_eq!(list(dir.path(), &["rs"]).unwrap(), ["a.rs", "b"].map(path));
    }
}
