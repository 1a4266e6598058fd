//! A deliberate data race. The sanitizer must report it; otherwise a run without reports would
//! prove nothing. The script `check` compiles this file separately, because the packages of the
//! workspace forbid unsafe code, and Rust has no data races without it.

use std::cell::UnsafeCell;
use std::thread;

struct Votes(UnsafeCell<u64>);

// SAFETY: none. This is the race that the sanitizer must report.
unsafe impl Sync for Votes {}

static VOTES: Votes = Votes(UnsafeCell::new(0));

fn count_a_vote_without_the_lock() {
    // SAFETY: none, see above.
    unsafe { *VOTES.0.get() += 1 }
}

fn main() {
    let other = thread::spawn(count_a_vote_without_the_lock);
    count_a_vote_without_the_lock();
    other.join().expect("it does not panic");
}
