//! The output of `cargo verify course`. For each lesson from the MIT lectures, it prints the model
//! checker's verdict and the lecture's conclusion.

use biglock_models::course::{self, Lesson, Verdict};
use biglock_verify_report::report::{ModelRow, layout, many};

/// The source file of the lesson on data races.
const DATA_RACES: &str = "verify/models/src/course/data_race.rs";

/// Prints the verdict and conclusion of each lesson that has a result in `rows`.
pub(super) fn print(rows: &[ModelRow]) {
    let mut missing = 0;
    for lesson in course::all() {
        match rows.iter().find(|row| row.name == lesson.model.name) {
            Some(row) => layout::print(&line(lesson, row)),
            None => missing += 1,
        }
    }
    if missing == 0 {
        layout::print(&format!("\nData races do not compile: see {DATA_RACES}"));
    }
}

fn line(lesson: &Lesson, row: &ModelRow) -> String {
    let (name, conclusion) = (lesson.model.name, lesson.conclusion);
    let verdict = match verdict(row) {
        Some(verdict) => verdict.to_string(),
        None => "no verdict".into(),
    };
    let searched = if row.passed() {
        many(row.searched.count(), "execution")
    } else {
        "FAILED".into()
    };
    format!("{name:32} {verdict:20} {searched:>20}\n    {conclusion}")
}

/// Returns the verdict on a lesson's program, or `None` if the search ended early without finding a
/// failing execution.
fn verdict(row: &ModelRow) -> Option<Verdict> {
    // Only a failing execution has a diagram. Other failures, such as an incomplete search, say
    // nothing about the lesson's program.
    let failure = row.found.as_ref().or(row.failure.as_ref());
    let failure = failure.filter(|failure| failure.drawing.is_some());
    match failure {
        Some(failure) => Some(Verdict::of(Some(&failure.message))),
        None => row.exhausted.then(|| Verdict::of(None)),
    }
}
