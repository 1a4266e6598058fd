//! Shared code of Biglock's benchmarks. `docs/methods.md` defines what each benchmark measures.
//!
//! The benchmarks that use criterion are in the package `biglock-criterion`.

pub mod commit;
pub mod election;
pub mod failover;
pub mod figure_16;
pub mod report;
pub mod situation;
pub mod support;

use std::process::ExitCode;

/// Whether this run should take real measurements, as under `cargo bench`.
///
/// False under `cargo test --benches`, which only checks that the benchmarks run, and with
/// `--list`, which only prints their names.
pub fn measures() -> bool {
    has_flag("--bench") && !has_flag("--list") && !has_flag("--test")
}

/// Whether the command line has this flag.
pub fn has_flag(flag: &str) -> bool {
    std::env::args().any(|argument| argument == flag)
}

/// The number of samples that a bench target without criterion should take: normally `wanted`, a
/// tenth of that with `--quick`, and a single sample in a test run.
pub fn sample_count(wanted: usize) -> usize {
    if !measures() {
        1
    } else if has_flag("--quick") {
        wanted.div_ceil(10)
    } else {
        wanted
    }
}

/// Returns a bench target's exit status, and prints an error if any measurement failed. Call this
/// after printing the result tables, because the error message refers to them.
pub fn exit_status(failed_rows: usize) -> ExitCode {
    if failed_rows == 0 {
        return ExitCode::SUCCESS;
    }
    eprintln!("error: {failed_rows} of the measurements failed; see above for the reasons");
    ExitCode::FAILURE
}
