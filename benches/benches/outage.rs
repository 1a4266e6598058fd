//! The longest gap between the writes of a client when the leader fails, beside that of etcd.

use biglock_benches::report::targets::{self, Target};

fn main() {
    targets::run(&[Target::Outage], env!("CARGO_TARGET_TMPDIR").as_ref());
}
