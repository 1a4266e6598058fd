//! Counts the planted bugs by the kind of check that finds them, for the manual's table.

use super::{Bug, Check};
use crate::table::ModelRow;

/// Returns `manual` with the current numbers in its table of planted bugs. `rows` has the results
/// of the default searches, which show how many threads each model has.
pub fn with_tally(manual: &str, bugs: &[Bug], rows: &[&ModelRow]) -> String {
    // The row of the table for each kind of check. The last row has the totals.
    let row_of = |check: &Check| match (check, check.level()) {
        (Check::Model(name), level) => {
            let row = rows.iter().find(|row| row.name == *name)?;
            Some(if level == "messages" {
                2
            } else {
                usize::from(row.has_one_thread())
            })
        }
        (_, "simulation") => Some(3),
        (_, "test") => Some(4),
        _ => Some(5),
    };
    let mut counts = [(0, 0); 7];
    for bug in bugs {
        for row in bug.checks().filter_map(row_of).min().into_iter().chain([6]) {
            // The IDs of the bugs that were once real begin with B.
            counts[row].0 += 1;
            counts[row].1 += usize::from(bug.id.starts_with('B'));
        }
    }
    let mut lines = Vec::from_iter(manual.lines().map(String::from));
    let table = lines
        .iter_mut()
        .skip_while(|line| !line.starts_with("| found by |"));
    for (line, (all, real)) in table.skip(2).zip(counts) {
        let kind = line.split('|').nth(1).unwrap_or_default();
        *line = format!("|{kind}| {all} | {real} |");
    }
    lines.join("\n") + "\n"
}
