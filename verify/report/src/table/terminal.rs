//! Formats results as tables for the terminal. Long text goes below its row, to keep columns
//! narrow.

use console::{Alignment, measure_text_width, pad_str, style};

use super::{BugRow, Extent, ModelRow, Searched};
use crate::output::layout::indented;
use crate::output::words::thousands;

/// The maximum width of the name column. A longer name is printed on a line of its own.
const MAX_NAME: usize = 36;

/// The text of a cell, which may contain color codes, and its alignment.
type Cell = (String, Alignment);

/// The result of a check in a word or two.
pub(crate) fn outcome(row: &ModelRow) -> &'static str {
    match (&row.failure, &row.found) {
        (Some(_), _) => "FAILED",
        (None, Some(_)) => "found",
        (None, None) if row.exhausted || row.is_sample() => Extent::of(row).label(),
        (None, None) => "cut short",
    }
}

/// The table of models.
pub fn model_table(rows: &[ModelRow]) -> String {
    let cells = rows.iter().map(|row| {
        let verdict = verdict_cell(outcome(row), row.passed());
        let name = if row.name.len() > MAX_NAME {
            ""
        } else {
            &row.name
        };
        vec![
            left(style(name).bold()),
            right(thousands(row.searched.count())),
            left(row.counted_unit()),
            verdict,
            right(format!("{:.1}", row.seconds)),
        ]
    });
    let mut lines = aligned(&["model", "searched", "", "result", "seconds"], cells);
    for (line, row) in lines[1..].iter_mut().zip(rows) {
        if row.name.len() > MAX_NAME {
            *line = format!("{}\n{line}", row.name);
        }
        let size = match row.searched {
            _ if row.is_sample() => row.sizes.clone(),
            Searched::States { depth, .. } => format!("{}; depth {depth}", row.size()),
            Searched::Executions { .. } => row.size(),
        };
        *line += &format!("\n{}", indented(&format!("{} ({size})", row.property)));
    }
    lines.join("\n")
}

/// The table of bugs.
pub fn bug_table(rows: &[BugRow]) -> String {
    let cells = rows.iter().map(|row| {
        vec![
            left(style(&row.name).bold()),
            left(&row.level),
            verdict_cell(row.outcome(), row.passed()),
            right(thousands(row.searched.count())),
            right(format!("{:.1}", row.seconds)),
        ]
    });
    let mut lines = aligned(&["bug", "level", "found", "searched", "seconds"], cells);
    for (line, row) in lines[1..].iter_mut().zip(rows) {
        let by = row.message.lines().next().unwrap_or_default();
        *line += &format!("\n{}", indented(by));
    }
    lines.join("\n")
}

/// Aligns the cells into columns, and returns the header line followed by one line per row. A
/// column with an empty heading holds the units for the previous column, so it gets less padding.
pub(super) fn aligned(header: &[&str], rows: impl Iterator<Item = Vec<Cell>>) -> Vec<String> {
    let mut table = vec![Vec::from_iter(header.iter().map(left))];
    table.extend(rows);
    let mut lines = vec![String::new(); table.len()];
    for (at, heading) in header.iter().enumerate() {
        let width = table.iter().map(|row| measure_text_width(&row[at].0)).max();
        let gap = match (at, *heading) {
            (0, _) => "",
            (_, "") => " ",
            _ => "  ",
        };
        for (line, row) in lines.iter_mut().zip(&table) {
            let (text, alignment) = &row[at];
            line.extend([gap, &pad_str(text, width.unwrap_or(0), *alignment, None)]);
        }
    }
    lines.iter().map(|line| line.trim_end().into()).collect()
}

pub(super) fn verdict_cell(text: &str, is_good: bool) -> Cell {
    left(if is_good {
        style(text).green()
    } else {
        style(text).red()
    })
}

pub(super) fn left(text: impl ToString) -> Cell {
    (text.to_string(), Alignment::Left)
}

pub(super) fn right(text: impl ToString) -> Cell {
    (text.to_string(), Alignment::Right)
}
