//! Lets a simulated test use code that has a lock of its own, such as the real storage. In the
//! build of `cargo verify`, a lock works only within an execution of loom.

#[cfg(not(biglock_loom))]
pub(super) fn with_locks<T: Send + 'static>(test: fn(u64) -> T, seed: u64) -> T {
    test(seed)
}

/// Runs `test` once, as the only thread of an execution.
#[cfg(biglock_loom)]
pub(super) fn with_locks<T: Send + 'static>(test: fn(u64) -> T, seed: u64) -> T {
    use std::panic::{catch_unwind, resume_unwind};

    /// In machine words. Loom's default is far too small for the simulator.
    const STACK: usize = 1 << 18;

    let mut builder = loom::model::Builder::new();
    // Loom counts each use of a lock as a branch.
    builder.max_branches = 1 << 20;
    builder.expect_explicit_explore = true;
    // Ignore the `LOOM_*` environment variables.
    (builder.max_permutations, builder.max_duration) = (None, None);
    (builder.checkpoint_file, builder.location, builder.log) = (None, false, false);
    let (sender, results) = std::sync::mpsc::channel();
    builder.check(move || {
        biglock::lock::sync::begin_execution();
        let (sender, thread) = (
            sender.clone(),
            loom::thread::Builder::new().stack_size(STACK),
        );
        let spawned = thread.spawn(move || drop(sender.send(catch_unwind(|| test(seed)))));
        let joined = spawned.expect("loom starts a thread").join();
        joined.expect("the thread catches its panic");
    });
    let result = results.try_recv().expect("the test has run");
    result.unwrap_or_else(|panic| resume_unwind(panic))
}
