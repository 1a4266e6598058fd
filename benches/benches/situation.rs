//! Measures election latency and outages under conditions that you choose, such as round-trip time
//! and packet loss. See `cargo bench --bench situation -- --help`.

use std::io;
use std::process::ExitCode;

use biglock_benches::failover::child::run_node;
use biglock_benches::has_flag;
use biglock_benches::situation::{self, arguments::Arguments};
use biglock_benches::support::hosts::gain_namespaces;
use clap::Parser;

fn main() -> ExitCode {
    if run_node() || has_flag("--list") {
        return ExitCode::SUCCESS;
    }
    gain_namespaces();
    let scratch = env!("CARGO_TARGET_TMPDIR").as_ref();
    match situation::run(&Arguments::parse(), scratch, &mut io::stderr()) {
        Ok(results) => {
            print!("{results}");
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::from(2)
        }
    }
}
