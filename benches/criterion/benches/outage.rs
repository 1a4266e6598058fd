//! Measures the longest gap between a client's writes when the leader fails, for Biglock and etcd.

use biglock_criterion::{Target, run};

fn main() {
    run(&[Target::Outage], env!("CARGO_TARGET_TMPDIR").as_ref());
}
