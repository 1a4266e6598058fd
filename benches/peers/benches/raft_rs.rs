//! Elections and commits beside raft-rs: the ratios within one run.

use std::process::ExitCode;

use biglock_peers::tables;

fn main() -> ExitCode {
    tables::beside_raft_rs(env!("CARGO_TARGET_TMPDIR").as_ref())
}
