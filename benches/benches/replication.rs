//! Committed commands per second, and how long a follower needs to catch up.

use biglock_benches::report::targets::{self, Target};

fn main() {
    targets::run(&[Target::Replication], env!("CARGO_TARGET_TMPDIR").as_ref());
}
