//! Measures commit latency and throughput.

use biglock_criterion::{Target, run};

fn main() {
    run(&[Target::Replication], env!("CARGO_TARGET_TMPDIR").as_ref());
}
