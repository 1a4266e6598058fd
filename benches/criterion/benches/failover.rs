//! Measures failover time, from the moment the leader stops sending until a majority knows the new
//! leader.

use biglock_criterion::{Target, run};

fn main() {
    run(&[Target::Failover], env!("CARGO_TARGET_TMPDIR").as_ref());
}
