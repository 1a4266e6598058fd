//! The table of a plain `cargo bench`: elections, outages and commits, beside a floor or a peer.
//!
//! Each row is one of criterion's benchmarks. A process of its own measures it and writes
//! criterion's output to a file, so that only the table is on the screen. If it fails, its row
//! shows the reason.

mod measure;
mod page;
mod rows;

use std::io;
use std::path::Path;
use std::process::Command;

pub use page::{Figures, Source, print, reason};
pub use rows::{COMMITS, ELECTIONS, Kind, Row, Section};

use crate::failover::etcd;
use crate::has_flag;
use crate::report::targets::{self, Target};

/// The arguments with which the table is printed. cargo adds `--bench`.
const TABLE: [&str; 4] = ["--bench", "--quick", "--noplot", "-n"];

/// Prints the table. With a filter, or another argument for criterion, it runs the benchmarks that
/// the arguments select.
pub fn main(scratch: &Path) {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if prints_table(&arguments) {
        let mut measure = measure::Measurement::start(scratch, &arguments);
        print(
            &mut io::stdout().lock(),
            scratch,
            etcd::find().as_deref(),
            &mut measure,
        )
        .expect("standard output is open");
        return;
    }
    if selects_nothing(&arguments) {
        eprintln!(
            "No benchmark has a matching name. `cargo bench -- --list` prints all names, and \
             `cargo bench --bench NAME` runs a target such as `hops`."
        );
        return;
    }
    targets::run(&Target::ALL, scratch);
}

/// Whether these arguments ask for the table.
pub fn prints_table(arguments: &[String]) -> bool {
    let known = |argument: &String| TABLE.contains(&argument.as_str());
    arguments.iter().any(|argument| argument == "--bench") && arguments.iter().all(known)
}

/// Whether criterion finds no benchmark for these arguments. It would end without a message.
fn selects_nothing(arguments: &[String]) -> bool {
    // A process that lists the names, or measures a row of the table, must not start another one.
    if !has_flag("--bench") || has_flag("--list") || has_flag("--exact") {
        return false;
    }
    let Ok(program) = std::env::current_exe() else {
        return false;
    };
    // It fails for some combinations of arguments. Then criterion will print its own message.
    let names = Command::new(program).args(arguments).arg("--list").output();
    names.is_ok_and(|names| names.status.success() && names.stdout.trim_ascii().is_empty())
}
