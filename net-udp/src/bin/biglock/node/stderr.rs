//! The messages of a node for its operator.

use std::io::{self, Write};

/// Prints one line to standard error. Unlike `eprintln!`, it does not panic if that is closed.
pub fn print_stderr(text: std::fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{text}");
}
