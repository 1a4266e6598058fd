//! The overview table that a plain `cargo bench` prints. It compares elections and commits with
//! their lower bounds, and outages with etcd's.
//!
//! Each row is a criterion benchmark that runs in a child process. Criterion's output goes to a
//! file, so that only the table appears on the screen. If a benchmark fails, its row shows the
//! reason, and the run exits with an error after printing the rest of the table.

mod files;
mod measure;
mod plot;

use std::io;
use std::path::Path;
use std::process::ExitCode;

use biglock_benches::exit_status;
use biglock_benches::failover::etcd;
use biglock_benches::report::overview::print;
use biglock_benches::support::hosts::gain_namespaces;

use crate::{CARGO_CRITERION, Target};

/// The command-line arguments that the overview table supports. With any other argument, criterion
/// runs directly instead. Cargo itself always passes `--bench`.
const TABLE: [&str; 4] = ["--bench", "--quick", "--noplot", "-n"];

/// Measures and prints the overview table. Runs the selected criterion benchmarks directly instead
/// if the command line has a filter or another criterion argument, or under `cargo criterion`.
pub fn main(scratch: &Path) -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    // Skip the overview table under cargo-criterion. A benchmark process must connect to that tool,
    // which accepts only one connection. The table starts a process for each row, so the second row
    // would hang.
    if prints_table(&arguments) && std::env::var_os(CARGO_CRITERION).is_none() {
        gain_namespaces();
        let mut measure = measure::Measurement::start(scratch, &arguments);
        let (out, etcd) = (&mut io::stdout().lock(), etcd::find());
        let failed = print(out, etcd.as_deref(), &mut measure);
        return exit_status(failed.expect("standard output is open"));
    }
    crate::run(&Target::ALL, scratch);
    ExitCode::SUCCESS
}

/// Whether these arguments ask for the table.
fn prints_table(arguments: &[String]) -> bool {
    let known = |argument: &String| TABLE.contains(&argument.as_str());
    arguments.iter().any(|argument| argument == "--bench") && arguments.iter().all(known)
}
