//! Formats the tables and numbers that the benchmarks print.
//!
//! Columns have fixed widths, so a row can be printed as soon as it is measured.

use std::fmt::Display;

/// The maximum line length of a note, in characters. Longer notes are truncated.
const MAX_LINE: usize = 100;

/// The column layout of a table. The first column holds the row labels.
#[derive(Clone, Debug)]
pub struct Table {
    columns: Vec<Column>,
    is_markdown: bool,
}

#[derive(Clone, Debug)]
struct Column {
    title: String,
    width: usize,
    is_text: bool,
}

impl Table {
    /// Creates a table with just its first column, which holds the row labels.
    pub fn new(title: &str, width: usize) -> Table {
        let empty = Table {
            columns: Vec::new(),
            is_markdown: false,
        };
        empty.text(title, width)
    }

    /// Adds a column that is aligned to the left.
    pub fn text(self, title: &str, width: usize) -> Table {
        self.add([title], width, true)
    }

    /// Adds columns that are aligned to the right.
    pub fn numbers(self, titles: impl IntoIterator<Item: Display>, width: usize) -> Table {
        self.add(titles, width, false)
    }

    /// Formats the table as Markdown instead of plain text.
    pub fn markdown(mut self) -> Table {
        self.is_markdown = true;
        self
    }

    fn add(
        mut self,
        titles: impl IntoIterator<Item: Display>,
        width: usize,
        is_text: bool,
    ) -> Self {
        self.columns.extend(titles.into_iter().map(|title| Column {
            title: title.to_string(),
            width,
            is_text,
        }));
        self
    }

    /// Formats the header row. Like the other rows, it has no trailing newline.
    pub fn heading(&self) -> String {
        let titles = self.line(self.columns.iter().map(|column| column.title.clone()));
        if !self.is_markdown {
            return titles;
        }
        let rule = self.line(self.columns.iter().map(|column| "-".repeat(column.width)));
        format!("{titles}\n{rule}")
    }

    /// Formats a row. If there are fewer cells than columns, the remaining columns stay empty.
    pub fn row(&self, label: &str, cells: impl IntoIterator<Item: Display>) -> String {
        let cells = cells.into_iter().map(|cell| cell.to_string());
        self.line([label.to_string()].into_iter().chain(cells))
    }

    /// Formats a row that shows a message, such as an error, instead of cells.
    pub fn note(&self, label: &str, text: &str) -> String {
        let width = self.columns[0].width;
        shortened(&format!("  {label:width$} {text}"))
    }

    fn line(&self, mut cells: impl Iterator<Item = String>) -> String {
        let aligned = |&Column { width, is_text, .. }: &Column| {
            let cell = cells.next().unwrap_or_default();
            if is_text {
                format!("{cell:<width$}")
            } else {
                format!("{cell:>width$}")
            }
        };
        let cells: Vec<String> = self.columns.iter().map(aligned).collect();
        if self.is_markdown {
            format!("| {} |", cells.join(" | "))
        } else {
            format!("  {}", cells.join(" ").trim_end())
        }
    }
}

/// Cuts a line that is too long for the screen.
pub fn shortened(line: &str) -> String {
    if line.chars().count() <= MAX_LINE {
        return line.into();
    }
    line.chars().take(MAX_LINE - 3).collect::<String>() + "..."
}

/// Formats a number with `decimals` decimal places, or returns a dash for `None`.
pub fn number(value: impl Into<Option<f64>>, decimals: usize) -> String {
    let text = |value| format!("{value:.decimals$}");
    value.into().map_or("-".into(), text)
}

/// The lowest and the highest value, as in `0.7 to 2.3`, or a dash if there are no values.
pub fn range(values: impl IntoIterator<Item = f64>, decimals: usize) -> String {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    match values.first().zip(values.last()) {
        Some((lowest, highest)) => format!("{lowest:.decimals$} to {highest:.decimals$}"),
        None => "-".into(),
    }
}

/// Formats a ratio with two decimal places.
pub fn ratio(ratio: impl Into<Option<f64>>) -> String {
    number(ratio, 2)
}

/// Nanoseconds as microseconds.
pub fn micros(nanos: impl Into<Option<f64>>) -> String {
    number(nanos.into().map(|nanos| nanos / 1e3), 1)
}

/// Nanoseconds as milliseconds.
pub fn millis(nanos: impl Into<Option<f64>>) -> String {
    number(nanos.into().map(|nanos| nanos / 1e6), 1)
}

/// Formats a boolean setting as "yes" or "no".
pub fn yes_or_no(is_on: bool) -> String {
    if is_on { "yes" } else { "no" }.into()
}
