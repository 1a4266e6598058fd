//! Formats results as tables for the terminal. Long text goes below its row, to keep columns
//! narrow.

use comfy_table::{Attribute, Cell, CellAlignment, Color, Table, presets};

use super::{BugRow, COMPARED, Extent, ModelRow, NOT_COMPARED, Searched};
use crate::output::layout::indented;
use crate::output::words::thousands;

/// The maximum width of the name column. A longer name is printed on a line of its own.
const MAX_NAME: usize = 36;

/// The table of models.
pub fn model_table(rows: &[ModelRow]) -> String {
    let cells = rows.iter().map(|row| {
        let verdict = match (&row.failure, row.exhausted) {
            (Some(_), _) => verdict_cell("FAILED", false),
            (None, _) if row.found.is_some() => verdict_cell("found", true),
            (None, _) if row.is_sample() => verdict_cell("sampled", true),
            (None, true) => verdict_cell(Extent::of(row).label(), true),
            (None, false) => verdict_cell("cut short", false),
        };
        let name = if row.name.len() > MAX_NAME {
            ""
        } else {
            &row.name
        };
        vec![
            Cell::new(name).add_attribute(Attribute::Bold),
            right(thousands(row.searched.count())),
            row.counted_unit().into(),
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
        if let Some(comparisons) = comparisons(row) {
            *line += &format!("\n{}", indented(&comparisons));
        }
    }
    lines.join("\n")
}

/// For a serializability model that has passed, says how many of its executions were compared.
fn comparisons(row: &ModelRow) -> Option<String> {
    let compared = *row.goals.get(COMPARED).filter(|_| row.passed())?;
    let exempt = row.bounds.get(NOT_COMPARED).copied().unwrap_or(0);
    let serial = row.searched.count().saturating_sub(compared + exempt);
    let [compared, exempt, serial] = [compared, exempt, serial].map(thousands);
    Some(format!(
        "executions: {compared} compared, {exempt} exempt, {serial} already serial"
    ))
}

/// The table of bugs.
pub fn bug_table(rows: &[BugRow]) -> String {
    let cells = rows.iter().map(|row| {
        let found = match (row.passed(), row.finds) {
            (true, true) => "found",
            (true, false) => "not seen",
            (false, true) => "MISSED",
            (false, false) => "SEEN",
        };
        vec![
            Cell::new(&row.name).add_attribute(Attribute::Bold),
            Cell::new(&row.level),
            verdict_cell(found, row.passed()),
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
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_header(header)
        .add_rows(rows);
    for (at, column) in table.column_iter_mut().enumerate() {
        let gap = if header[at].is_empty() { 1 } else { 2 };
        column.set_padding((if at == 0 { 0 } else { gap }, 0));
    }
    table.lines().map(|line| line.trim_end().into()).collect()
}

pub(super) fn verdict_cell(text: &str, is_good: bool) -> Cell {
    Cell::new(text).fg(if is_good { Color::Green } else { Color::Red })
}

pub(super) fn right(text: impl ToString) -> Cell {
    Cell::new(text).set_alignment(CellAlignment::Right)
}
