//! The target that a plain `cargo bench` runs. It prints one table with the main results for
//! outages, elections and commits. Given a filter or another argument for criterion, it runs the
//! selected criterion benchmarks instead.

use std::process::ExitCode;

use biglock_criterion::overview;

fn main() -> ExitCode {
    overview::main(env!("CARGO_TARGET_TMPDIR").as_ref())
}
