//! Elections over UDP: Biglock and raft-rs in turn, with the lower bound of both.

use std::process::ExitCode;

use biglock_peers::tables;

fn main() -> ExitCode {
    tables::elections_and_floors(env!("CARGO_TARGET_TMPDIR").as_ref())
}
