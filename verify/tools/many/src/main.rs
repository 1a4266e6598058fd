//! `cargo many 1000 FILTER` runs each test whose name contains FILTER a thousand times, on all
//! cores, and stops at the first failure.

#[cfg(unix)]
mod arguments;
#[cfg(unix)]
mod command;
#[cfg(unix)]
mod processes;
#[cfg(unix)]
mod programs;
#[cfg(unix)]
mod progress;
#[cfg(unix)]
mod runs;

use std::process::ExitCode;

#[cfg(unix)]
fn main() -> ExitCode {
    command::main()
}

#[cfg(not(unix))]
fn main() -> ExitCode {
    eprintln!("error: `cargo many` needs the signals and process groups of Unix");
    ExitCode::from(2)
}
