//! The rows of the table.

use std::fmt::Display;

/// Prints a count, or why a value could not be measured.
pub(super) fn print(what: &str, value: impl Display) {
    println!("{what:66} {value:>9}");
}

/// Prints a ratio.
pub(super) fn print_ratio(what: &str, ratio: f64) {
    print(what, format!("{ratio:.2}"));
}
