//! What a plain `cargo bench` runs: one table with the outages, elections and commits that matter
//! most. With a filter or another argument it runs criterion's benchmarks instead.

use std::process::ExitCode;

use biglock_benches::report::overview;

fn main() -> ExitCode {
    overview::main(env!("CARGO_TARGET_TMPDIR").as_ref())
}
