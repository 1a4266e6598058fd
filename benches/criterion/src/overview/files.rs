//! Locates the output files, such as plots and criterion's log, that the overview table lists.

use std::env::var_os;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::plot::PLOT;

/// The file with criterion's output.
pub(super) const OUTPUT: &str = "overview.txt";

/// Returns lines of text with the paths of this run's plots and log file. Files that do not exist
/// are omitted. `criterion` is criterion's output directory, or `None` if plotting was disabled.
pub(super) fn existing_files(scratch: &Path, criterion: Option<&Path>) -> String {
    let existing = |path: PathBuf| std::path::absolute(path).ok().filter(|path| path.is_file());
    let mut lines = String::new();
    if let Some(plots) = criterion.and_then(|dir| existing(dir.join("report/index.html"))) {
        lines += &format!("Plots:  {}\n", plots.display());
    }
    if let Some(output) = existing(scratch.join(OUTPUT)) {
        let plot = existing(scratch.join(PLOT)).map(|_| format!(", and {PLOT} next to it"));
        lines += &format!("Output: {}{}\n", output.display(), plot.unwrap_or_default());
    }
    lines
}

/// Finds criterion's output directory in the same way as criterion does. Like criterion, this
/// ignores Cargo's `--target-dir` and `--target` flags.
pub(super) fn criterion_dir() -> PathBuf {
    let of_workspace = || {
        let mut cargo = Command::new(var_os("CARGO")?);
        cargo.args(["metadata", "--format-version=1", "--no-deps"]);
        let metadata: Value = serde_json::from_slice(&cargo.output().ok()?.stdout).ok()?;
        Some(metadata["target_directory"].as_str()?.into())
    };
    if let Some(home) = var_os("CRITERION_HOME") {
        return home.into();
    }
    let target = var_os("CARGO_TARGET_DIR").or_else(of_workspace);
    PathBuf::from(target.unwrap_or("target".into())).join("criterion")
}
