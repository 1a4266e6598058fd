//! Helpers for all subcommands: the checkout's path, the command line as typed, and printing.

use std::io::{self, Write};
use std::path::Path;

use biglock_verify_report::html::Report;

/// The files that store the models' execution counts and the explorations' state counts.
pub(super) const COUNT_FILES: [&str; 2] =
    ["verify/data/models.golden", "verify/data/orders.golden"];

/// The checkout from which this program was built.
pub(super) fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

/// The command as the user typed it.
pub(super) fn typed() -> String {
    let words = std::env::args().skip(1);
    words.fold("cargo verify".into(), |all, word| all + " " + &word)
}

/// Prints the lines, and stops quietly if stdout is closed, for example by `head`.
pub(super) fn print_list(lines: impl Iterator<Item = String>) {
    let mut out = io::stdout().lock();
    for line in lines {
        if writeln!(out, "{line}").is_err() {
            break;
        }
    }
}

pub(super) fn print_report(report: &Report, diagrams: impl IntoIterator<Item = String>) {
    for name in diagrams {
        println!("Diagram of {name}: {}", report.file(&name).display());
    }
    println!("Report: {}", report.page().display());
}
