//! Prints the failures at the end of a run: what broke, where, and how to reproduce it.

use super::places::Places;
use super::{Failure, ModelRow};
use crate::diagram::{Diagram, Story};
use crate::output::layout::{self, indented, wrap};
use crate::output::words::many;

/// The result of one check.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Outcome {
    /// The check's row in the result table.
    pub row: ModelRow,
    /// The source locations and other details of the search. Empty except for thread models.
    pub places: Places,
}

impl From<ModelRow> for Outcome {
    fn from(row: ModelRow) -> Outcome {
        Outcome {
            row,
            places: Places::default(),
        }
    }
}

impl Outcome {
    /// Returns the row for the JSON and HTML output. If the check failed, the source locations
    /// involved are appended to its text diagram.
    pub fn row_with_places(&self) -> ModelRow {
        let mut row = self.row.clone();
        if let Some(text) = row.failure.as_mut().and_then(|f| f.diagram.as_mut()) {
            *text += &self.places.text();
        }
        row
    }
}

/// Returns instructions with the `cargo verify` command that reproduces this failure.
pub fn verify_command(row: &ModelRow) -> String {
    let name = &row.name;
    let arguments = match &row.level[..] {
        "coverage" => "--coverage".into(),
        "simulation" => format!("labs {name} --exact --seeds {}", row.next_seed()),
        _ => format!("{name} --exact"),
    };
    let command = layout::command(&format!("cargo verify {arguments}"));
    format!("To repeat it:\n{command}")
}

/// Prints how many checks were skipped or cancelled because the run stopped at a failure, if any.
pub fn print_skipped(checks: usize) {
    if checks > 0 {
        let checks = many(checks as u64, "check");
        layout::print(&format!("Stopped at a failure: {checks} did not finish."));
    }
}

/// The diagram, fitted to the screen.
pub(crate) fn diagram_text(failure: &Failure) -> String {
    match &failure.drawing {
        Some(drawing) => drawing.screen_text(),
        None => failure.diagram.clone().unwrap_or_default(),
    }
}

/// A sort key that puts the most helpful failure first. Short counterexamples in production code
/// come first, then those in the course's examples, and failures without a counterexample last.
fn rank(row: &ModelRow, failure: &Failure) -> (bool, bool, usize) {
    let steps = match failure.drawing.as_ref().map(|drawing| &drawing.story) {
        Some(Story::Threads(rows)) => rows.len(),
        // Scale the length, so that it can be compared with the row count of a thread diagram. A
        // node's step is one critical section, which a thread diagram shows in about four rows:
        // request, enter, change and leave.
        Some(Story::Nodes(journey)) => 4 * journey.hops.len(),
        None => usize::MAX,
    };
    (failure.diagram.is_none(), row.level == "course", steps)
}

/// Formats the failures, or returns `None` if nothing failed. The shortest counterexample is shown
/// in full at the end. Other failures are only listed by name, unless `all_in_full` is set.
pub fn text(
    outcomes: &[Outcome],
    all_in_full: bool,
    repeat: fn(&ModelRow) -> String,
) -> Option<String> {
    text_with(outcomes, all_in_full, repeat, Diagram::screen_text)
}

/// Formats all failures of a user's checks in full. Each failure message appears only below the
/// "FAILED" line, and is not repeated in the diagram.
pub fn users_text(outcomes: &[Outcome], repeat: fn(&ModelRow) -> String) -> Option<String> {
    text_with(outcomes, true, repeat, Diagram::screen_text_without_message)
}

fn text_with(
    outcomes: &[Outcome],
    all_in_full: bool,
    repeat: fn(&ModelRow) -> String,
    draw: fn(&Diagram) -> String,
) -> Option<String> {
    let failed = outcomes
        .iter()
        .filter_map(|outcome| Some((outcome, outcome.row.failure.as_ref()?)));
    let mut failed: Vec<(&Outcome, &Failure)> = failed.collect();
    failed.sort_by_key(|(outcome, failure)| rank(&outcome.row, failure));
    let (_, others) = failed.split_first()?;
    let mut parts = Vec::new();
    if !all_in_full && !others.is_empty() {
        let names: Vec<&str> = others
            .iter()
            .map(|(other, _)| &other.row.name[..])
            .collect();
        parts.push(format!(
            "The smallest failure follows. `--show` prints {} too:\n{}",
            many(names.len() as u64, "other"),
            indented(&names.join(", "))
        ));
        failed.truncate(1);
    }
    for (Outcome { row, places }, failure) in failed.into_iter().rev() {
        let diagram = (failure.drawing.as_ref()).map_or_else(|| diagram_text(failure), draw);
        parts.push(diagram.trim_matches('\n').into());
        parts.push(places.text());
        let (name, property, message) = (&row.name, &row.property, failure.message.trim());
        let verdict = wrap(&format!("FAILED: {name}\nProperty: {property}\n{message}"));
        parts.push(format!("{verdict}\n{}", repeat(row)));
    }
    parts.retain(|part| !part.is_empty());
    Some(format!("\n{}", parts.join("\n\n")))
}
