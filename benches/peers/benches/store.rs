//! Writes and reads of the `biglock` binary compared with etcd.

use std::process::ExitCode;

fn main() -> ExitCode {
    match biglock_peers::store::run(env!("CARGO_TARGET_TMPDIR").as_ref()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::FAILURE
        }
    }
}
