//! Measures election latency, from the moment the election timeout fires (a) until the candidate is
//! leader, and (b) until a majority knows the new leader.

use biglock_criterion::{Target, run};

fn main() {
    run(&[Target::Elections], env!("CARGO_TARGET_TMPDIR").as_ref());
}
