//! Failovers after `kill -9`: from the kill until a majority of five processes knows the next
//! leader. If the others check the leader's process, they need not wait for the election timeout.

use biglock_benches::report::targets::{self, Target};

fn main() {
    targets::run(
        &[Target::KilledLeader],
        env!("CARGO_TARGET_TMPDIR").as_ref(),
    );
}
