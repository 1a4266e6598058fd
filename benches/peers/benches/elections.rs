//! Elections over UDP: Biglock and raft-rs in turn, with the floor of both.

use biglock_peers::tables;

fn main() {
    tables::elections_and_floors(env!("CARGO_TARGET_TMPDIR").as_ref());
}
