//! Retired: the former name of the target `raft_rs`.

use std::process::ExitCode;

use biglock_peers::{retired, tables};

fn main() -> ExitCode {
    eprintln!("{}", retired::GOALS);
    tables::beside_raft_rs(env!("CARGO_TARGET_TMPDIR").as_ref())
}
