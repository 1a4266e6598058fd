//! Compares Biglock's election latency over UDP with that of raft-rs, and with a lower bound.

use std::process::ExitCode;

use biglock_peers::tables;

fn main() -> ExitCode {
    tables::elections_and_baselines(env!("CARGO_TARGET_TMPDIR").as_ref())
}
