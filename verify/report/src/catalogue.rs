//! Reads the catalogue of planted bugs in `verify/bugs/`, one page per bug.
//!
//! Each bug's Markdown page explains where the bug comes from and what it breaks. It also has two
//! machine-readable parts: a diff against the real source, and the check that must find the bug.

use std::fs;
use std::path::{Path, PathBuf};

mod bug;
mod change;
mod changed;
mod check;
mod code;
mod edit;
mod source;
mod stored_diagram;
mod tally;
#[cfg(test)]
mod tests;

pub use bug::Bug;
pub use changed::Changes;
pub use check::Check;
pub use source::Source;
pub use stored_diagram::StoredDiagram;
pub use tally::with_tally;

/// Reads all planted bugs from `verify/bugs/` under `root`, sorted by ID.
///
/// # Errors
/// If a bug's page is unreadable or invalid. The message names the page and the problem.
pub fn read(root: &Path) -> Result<Vec<Bug>, String> {
    let dir = root.join("verify/bugs");
    let pages = biglock_scanner::files(&dir, &["md"]);
    let mut pages: Vec<PathBuf> = pages.map_err(|e| format!("{}: {e}", dir.display()))?;
    pages.retain(|path| path.is_file() && !path.ends_with("README.md"));
    pages.sort_by_key(|page| {
        let name = page
            .file_stem()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let id = name.split('-').next().unwrap_or_default().to_string();
        let (letter, number) = id.split_at(1.min(id.len()));
        (letter.to_string(), number.parse::<u32>().unwrap_or(0), name)
    });
    pages
        .iter()
        .map(|page| {
            let text = fs::read_to_string(page).map_err(|e| format!("{}: {e}", page.display()))?;
            let mut bug = Bug::parse(page, &text)?;
            bug.read_diagram_data()?;
            Ok(bug)
        })
        .collect()
}
