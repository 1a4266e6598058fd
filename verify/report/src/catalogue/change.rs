//! Applies a planted bug's diff by searching the source for the lines that it removes, so the diff
//! still applies after the code has moved. The diff's paths and line numbers are ignored.
//!
//! Each *edit* (a run of consecutive changed lines) is located separately. It may match in any Rust
//! file or manifest under `core`, `net-udp` and `verify`, except tests and examples. Matching
//! ignores comments, indentation and line wrapping.
//!
//! | the removed lines are | result |
//! |---|---|
//! | in one place | the edit applies there, whatever the context |
//! | in several places | the best-matching context wins; a tie is an error that lists the places |
//! | nowhere | an error: plant the bug by hand, and copy the new diff to its page |
//! | none (an insertion) | the context decides; at least half of its lines must be near the place |

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::code::{self, has_word};
use super::edit::{self, Edit};
use super::source::{Place, Source};

#[cfg(test)]
mod tests;

/// A context line still matches if up to this many lines were added between it and the edit.
const SLACK: usize = 4;

/// An error names at most this many places.
const MAX_NAMED: usize = 8;

/// Returns each file that the diff changes, with its new content.
///
/// # Errors
/// If an edit matches nowhere or in several places, or if the diff changes nothing.
pub(super) fn apply(diff: &str, source: &Source) -> Result<Vec<(PathBuf, String)>, String> {
    let edits = edit::parse(diff)?;
    if edits.iter().all(changes_nothing) {
        return Err("the ```diff block changes no code".into());
    }
    let mut files = BTreeMap::<&Path, Vec<_>>::new();
    for edit in &edits {
        let place = place(edit, source)?;
        let in_file = files.entry(&place.file.path).or_default();
        in_file.push((place, edit));
    }
    files.into_values().map(edited_file).collect()
}

fn changes_nothing(edit: &Edit) -> bool {
    code::of_lines(edit.added.lines()).concat() == edit.removed
}

/// Applies the located edits of one file.
fn edited_file(mut edits: Vec<(Place<'_>, &Edit)>) -> Result<(PathBuf, String), String> {
    edits.sort_by_key(|(place, _)| (place.in_text().start, place.in_text().end));
    let file = edits[0].0.file;
    let lines: Vec<&str> = file.text.split_inclusive('\n').collect();
    let (mut text, mut done) = (String::new(), 0);
    for (place, edit) in &edits {
        let mut replaced = place.in_text();
        if replaced.start < done {
            return Err(format!(
                "no longer applies: {} overlaps another edit at {}. Write the diff again for the \
                 present source",
                edit.name,
                place.name()
            ));
        }
        // Documentation without its item does not compile.
        let is_documentation = |line: &str| line.trim_start().starts_with("///");
        while !edit.adds_code
            && replaced.start > done
            && is_documentation(lines[replaced.start - 1])
        {
            replaced.start -= 1;
        }
        text += &lines[done..replaced.start].concat();
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        text += &edit.added;
        done = replaced.end;
    }
    Ok((file.path.clone(), text + &lines[done..].concat()))
}

/// Finds where an edit applies. Fails unless there is a single best match.
fn place<'a>(edit: &Edit, source: &'a Source) -> Result<Place<'a>, String> {
    let mut places = if edit.removed.is_empty() {
        gaps(edit, source)
    } else {
        source.find(&edit.removed)
    };
    // Keep only the places whose context matches best. Punctuation such as `}` is weak evidence, so
    // the best match must include either a line with an identifier or number, or the whole context.
    let all = edit.above.len() + edit.below.len();
    let best = places.iter().map(|place| fit(edit, place)).max();
    if let Some(best) = best.filter(|best| best.near > 0 || best.adjacent == all) {
        places.retain(|place| fit(edit, place) == best);
    }
    match &places[..] {
        [place] => Ok(place.clone()),
        [] => Err(format!(
            "no longer applies: {} fits nowhere, because {} changed. Make the mistake in the \
             present source, and copy the output of `git diff` into the page",
            edit.name,
            if edit.removed.is_empty() {
                "the lines around it have"
            } else {
                "the removed lines have"
            }
        )),
        _ => {
            let mut names: Vec<String> = places.iter().take(MAX_NAMED).map(Place::name).collect();
            if places.len() > MAX_NAMED {
                names.push(format!("and {} more", places.len() - MAX_NAMED));
            }
            Err(format!(
                "is ambiguous: {} fits at {}. Give the hunk lines of context that only the right \
                 place has, for example with `git diff -U8`",
                edit.name,
                names.join(", ")
            ))
        }
    }
}

/// Finds the candidate positions for an edit that only inserts lines. At a candidate, the diff's
/// closest context lines must match directly above or directly below. At least half of all context
/// lines must also appear nearby.
fn gaps<'a>(edit: &Edit, source: &'a Source) -> Vec<Place<'a>> {
    let (above, below) = (&edit.above, &edit.below);
    let from = above.iter().rposition(|line| has_word(line)).unwrap_or(0);
    let to = below.iter().position(|line| has_word(line));
    let to = to.map_or(below.len(), |to| to + 1);
    let ends = source.find(&above[from..].concat()).into_iter();
    let starts = source.find(&below[..to].concat()).into_iter();
    let mut gaps: Vec<_> = ends
        .map(Place::end)
        .chain(starts.map(Place::start))
        .collect();
    let words = above.iter().chain(below).filter(|l| has_word(l)).count();
    gaps.retain(|gap| 2 * fit(edit, gap).near >= words);
    gaps.sort_by_key(|gap| (&gap.file.path, gap.in_text().start));
    gaps.dedup_by_key(|gap| (&gap.file.path, gap.in_text().start));
    gaps
}

/// Scores how well an edit's context matches a place. `near` decides, and `adjacent` breaks ties.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Fit {
    /// How many context lines appear nearby, on the same side of the edit as in the hunk. Lines of
    /// mere punctuation do not count.
    near: usize,
    /// How many context lines match consecutively, counting outwards from the edit.
    adjacent: usize,
}

fn fit(edit: &Edit, place: &Place<'_>) -> Fit {
    let near = |lines: &[String], code: &str| {
        let lines = lines.iter();
        lines.filter(|l| has_word(l) && code.contains(*l)).count()
    };
    let (above, below) = place.around(edit.above.len() + SLACK, edit.below.len() + SLACK);
    let upwards = edit.above.iter().rev().scan(above, |code, line| {
        code.strip_suffix(line).map(|rest| *code = rest)
    });
    let downwards = edit.below.iter().scan(below, |code, line| {
        code.strip_prefix(line).map(|rest| *code = rest)
    });
    Fit {
        near: near(&edit.above, above) + near(&edit.below, below),
        adjacent: upwards.count() + downwards.count(),
    }
}
