//! Measures commits, elections, snapshots and restarts of nodes with disk storage, mostly with a
//! large state machine, and prints the results as one table.
//!
//! For example, `cargo bench --bench large_state -- --full restart` runs only the restart
//! measurement, at the full size of 1 GiB.

use std::path::Path;
use std::process::ExitCode;

use biglock_benches::large_state::{Extent, PARTS, measure, member::Member};
use biglock_benches::support::disk::memory_note;
use biglock_benches::support::load::{Load, Ticks};
use biglock_benches::{exit_status, measures};
use mimalloc::MiMalloc;

/// Use the same allocator as the `biglock` binary, so that memory use is comparable.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    if let Some(member) = Member::from_arguments() {
        member.run();
        return ExitCode::SUCCESS;
    }
    if !measures() {
        return ExitCode::SUCCESS;
    }
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let mut extent = if arguments.iter().any(|argument| argument == "--full") {
        Extent::FULL
    } else {
        Extent::SHORT
    };
    if let Some(flag) = arguments.iter().position(|argument| argument == "--mib") {
        let mib = arguments
            .get(flag + 1)
            .and_then(|mib| mib.parse::<u64>().ok());
        let Some(mib) = mib.filter(|mib| (1..=64 << 10).contains(mib)) else {
            eprintln!("--mib needs each node's state size in MiB, such as 500");
            return ExitCode::from(2);
        };
        extent.state = mib << 20;
    }
    let names: Vec<&String> = arguments
        .iter()
        .filter(|argument| !argument.starts_with("--") && argument.parse::<f64>().is_err())
        .collect();
    let selected = |part: &str| names.is_empty() || names.iter().any(|name| part.contains(*name));
    if PARTS.into_iter().any(selected) {
        let begin = Ticks::now();
        let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let failed = measure(extent, scratch, selected);
        print!("{}{}", memory_note(scratch), Load::since(begin).note(&[]));
        exit_status(failed)
    } else {
        eprintln!(
            "No part has a matching name. The parts are: {}.",
            PARTS.join(", ")
        );
        ExitCode::SUCCESS
    }
}
