//! Splits a diff into edits: runs of removed and added lines, each with its context.

use super::code;

/// A run of consecutive changed lines in a diff. `above`, `below` and `removed` are stripped of
/// comments and formatting by [`code::of_lines`], while `added` is kept verbatim.
pub(super) struct Edit {
    /// A description of the edit for error messages.
    pub(super) name: String,
    /// The hunk's original lines of code above the edit.
    pub(super) above: Vec<String>,
    /// The hunk's original lines of code below the edit.
    pub(super) below: Vec<String>,
    /// The code that it removes, joined. Empty for an insertion.
    pub(super) removed: String,
    /// The text that it adds.
    pub(super) added: String,
    /// False if `added` is empty, or has only comments and blank lines.
    pub(super) adds_code: bool,
}

enum Line<'a> {
    Context(&'a str),
    Delete(&'a str),
    Insert(&'a str),
}

struct Hunk<'a> {
    /// Its first line, which starts with `@@`.
    heading: &'a str,
    lines: Vec<Line<'a>>,
}

/// Parses a unified diff, skipping edits that change only comments. Line numbers in hunk headers
/// are ignored, so you can edit a diff by hand without recounting its lines.
pub(super) fn parse(diff: &str) -> Result<Vec<Edit>, String> {
    let (mut hunks, mut in_hunk) = (Vec::new(), false);
    for line in diff.split_inclusive('\n') {
        let starts = |starts: &[&str]| starts.iter().any(|start| line.starts_with(start));
        if starts(&["--- /dev/null", "+++ /dev/null"]) {
            return Err("a planted bug only changes files".into());
        } else if starts(&["@@"]) {
            let (heading, lines) = (line.trim(), Vec::new());
            hunks.push(Hunk { heading, lines });
            in_hunk = true;
        } else if starts(&["diff ", "index ", "--- ", "+++ "]) {
            in_hunk = false;
        } else if !line.trim().is_empty() && !starts(&["\\ No newline"]) {
            let hunk = hunks.last_mut().filter(|_| in_hunk);
            match (hunk, line.split_at_checked(1)) {
                (Some(hunk), Some((" ", text))) => hunk.lines.push(Line::Context(text)),
                (Some(hunk), Some(("-", text))) => hunk.lines.push(Line::Delete(text)),
                (Some(hunk), Some(("+", text))) => hunk.lines.push(Line::Insert(text)),
                _ => {
                    return Err(format!(
                        "`{}` is no line of a hunk. A hunk starts with `@@`, and each of its lines \
                         with a space, `-` or `+`",
                        line.trim_end()
                    ));
                }
            }
        }
    }
    Ok(hunks.iter().flat_map(of_hunk).collect())
}

fn of_hunk(hunk: &Hunk<'_>) -> Vec<Edit> {
    let old = hunk.lines.iter().filter_map(|line| match line {
        Line::Context(line) | Line::Delete(line) => Some(*line),
        Line::Insert(_) => None,
    });
    let old: Vec<&str> = old.collect();
    let old_code = code::of_lines(old.iter().copied());
    let with_code = |lines: &[String]| lines.iter().filter(|l| !l.is_empty()).cloned().collect();
    let is_context = |line: &Line<'_>| matches!(line, Line::Context(_));
    let (mut edits, mut end) = (Vec::new(), 0);
    for run in hunk.lines.chunk_by(|a, b| is_context(a) == is_context(b)) {
        let added = run.iter().filter_map(|line| match line {
            Line::Insert(line) => Some(*line),
            Line::Context(_) | Line::Delete(_) => None,
        });
        let added: Vec<&str> = added.collect();
        let start = end;
        end += run.len() - added.len();
        if is_context(&run[0]) {
            continue;
        }
        let added_code = code::of_lines(added.iter().copied());
        let first_removed = first_code(&old[start..end], &old_code[start..end]);
        let first_added = first_code(&added, &added_code);
        let what = match (first_removed, first_added) {
            (Some(line), _) => format!("the removal of `{line}`"),
            (None, Some(line)) => format!("the insertion of `{line}`"),
            (None, None) => continue,
        };
        edits.push(Edit {
            name: format!("{what} in the hunk `{}`", hunk.heading),
            above: with_code(&old_code[..start]),
            below: with_code(&old_code[end..]),
            removed: old_code[start..end].concat(),
            added: added.concat(),
            adds_code: first_added.is_some(),
        });
    }
    edits
}

/// The first of the lines that has code.
fn first_code<'a>(lines: &[&'a str], code: &[String]) -> Option<&'a str> {
    let first = code.iter().position(|code| !code.is_empty())?;
    Some(lines[first].trim())
}
