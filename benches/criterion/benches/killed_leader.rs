//! Measures failover time in a cluster of five processes, from a `kill -9` of the leader until a
//! majority knows the new leader. With the failure detector, the followers notice that the leader's
//! process is gone and need not wait for the election timeout.

use biglock_criterion::{Target, run};

fn main() {
    run(
        &[Target::KilledLeader],
        env!("CARGO_TARGET_TMPDIR").as_ref(),
    );
}
