//! Elections: from the election deadline (a) until the candidate is leader, and (b) until a
//! majority knows the leader.

use biglock_benches::report::targets::{self, Target};

fn main() {
    targets::run(&[Target::Elections], env!("CARGO_TARGET_TMPDIR").as_ref());
}
