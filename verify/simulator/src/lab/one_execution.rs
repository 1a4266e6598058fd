//! Lets a simulated test use code that has its own lock, such as the real storage. `cargo verify`
//! builds with loom's locks, which work only inside a loom execution.

/// Runs `test` with this seed.
#[cfg(not(biglock_loom))]
pub fn with_locks<T: Send + 'static>(test: fn(u64) -> T, seed: u64) -> T {
    test(seed)
}

/// Runs `test` once, as the only thread of a loom execution.
#[cfg(biglock_loom)]
pub fn with_locks<T: Send + 'static>(test: fn(u64) -> T, seed: u64) -> T {
    use std::panic::{catch_unwind, resume_unwind};

    let (sender, results) = std::sync::mpsc::channel();
    biglock::lock::sync::run_once(move || drop(sender.send(catch_unwind(|| test(seed)))));
    let result = results.try_recv().expect("the test has run");
    result.unwrap_or_else(|panic| resume_unwind(panic))
}
