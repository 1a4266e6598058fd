//! Rewrites a planted bug's diff for the current source, so that `git apply` accepts it.
//!
//! The new diff has the same edits (runs of changed lines) as the old diff. Only the paths, line
//! numbers, context and removed lines are refreshed from the source. We avoid a general diff
//! algorithm because it would split the edits into tiny pieces, such as a single closing brace. The
//! `change` module locates edits by content, and could not place such pieces after a refactoring.

use std::path::PathBuf;

use super::change::{self, FileChange, Replacement};
use super::code;
use super::source::Source;

#[cfg(test)]
mod tests;

/// The context sizes to try, in lines, until the patch is unambiguous. Git's default of three lines
/// is too small if the same code appears in several places.
const CONTEXT_LINES: [usize; 5] = [3, 5, 8, 13, 40];

/// Returns an exact patch for `source` that plants the same code as `diff`.
///
/// # Errors
/// If `diff` no longer applies, or if even the widest context leaves an edit's place ambiguous.
pub(super) fn updated(diff: &str, source: &Source) -> Result<String, String> {
    let changes = change::locate(diff, source)?;
    let wanted = planted_code(diff, source);
    let with_context = |context| -> String {
        let files = changes.iter();
        files.map(|change| of_file(change, context)).collect()
    };
    let mut patches = CONTEXT_LINES.into_iter().map(with_context);
    patches
        .find(|patch| planted_code(patch, source) == wanted)
        .ok_or_else(|| "a rewritten diff would be ambiguous: paste a new `git diff`".into())
}

/// The files that `diff` changes, with their new code but without comments and formatting.
fn planted_code(diff: &str, source: &Source) -> Option<Vec<(PathBuf, String)>> {
    let files = change::apply(diff, source).ok()?.into_iter();
    let files = files.map(|(path, text)| (path, code::of_lines(text.lines()).concat()));
    Some(files.collect())
}

fn of_file(change: &FileChange<'_>, context: usize) -> String {
    let path = change.file.path.to_string_lossy().replace('\\', "/");
    let mut patch = format!("--- a/{path}\n+++ b/{path}\n");
    let lines: Vec<&str> = change.file.text.lines().collect();
    let share_a_hunk =
        |a: &Replacement, b: &Replacement| b.removed.start - a.removed.end <= 2 * context;
    let (mut removed_above, mut added_above) = (0, 0);
    for hunk in change.replacements.chunk_by(share_a_hunk) {
        let start = hunk[0].removed.start.saturating_sub(context);
        let new_start = start + added_above - removed_above;
        let (mut body, mut done) = (String::new(), start);
        for Replacement { removed, added } in hunk {
            let added: Vec<&str> = added.lines().collect();
            body += &marked(" ", &lines[done..removed.start]);
            body += &marked("-", &lines[removed.clone()]);
            body += &marked("+", &added);
            removed_above += removed.len();
            added_above += added.len();
            done = removed.end;
        }
        let end = lines.len().min(done + context);
        let new_end = end + added_above - removed_above;
        body += &marked(" ", &lines[done..end]);
        let old = format!("{},{}", start + 1, end - start);
        let new = format!("{},{}", new_start + 1, new_end - new_start);
        patch += &format!("@@ -{old} +{new} @@\n{body}");
    }
    patch
}

fn marked(mark: &str, lines: &[&str]) -> String {
    lines.iter().flat_map(|line| [mark, line, "\n"]).collect()
}
