//! Elections and commits beside raft-rs: the ratios within one run.

use biglock_peers::tables;

fn main() {
    tables::beside_raft_rs(env!("CARGO_TARGET_TMPDIR").as_ref());
}
