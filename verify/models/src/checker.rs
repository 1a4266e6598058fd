//! Thin wrappers around the few loom functions that the harness calls.

use std::sync::LockResult;
use std::sync::atomic::{AtomicU64, Ordering};

pub use biglock::lock::sync::{explore, stop_exploring};
pub use loom::sync::MutexGuard;
use loom::thread;

use crate::harness::mode;
use crate::harness::repetition::{self, Action};
use crate::lock_order;

/// A loom mutex for fakes such as the simulated disk. A fake locks it on each access, so that loom
/// tries concurrent accesses in every order.
///
/// Its acquisitions are recorded by the `lock_order` module. Unlike a node's lock, it does not
/// count towards coverage, and the harness ignores it when checking which lock a thread takes
/// first.
#[derive(Debug)]
pub struct Mutex<T>(loom::sync::Mutex<T>, u64);

impl<T> Mutex<T> {
    /// An unlocked mutex.
    pub fn new(value: T) -> Mutex<T> {
        // Count downwards, so that these IDs cannot collide with those of `biglock-lock`'s mutexes,
        // which count upwards from zero.
        static NEXT: AtomicU64 = AtomicU64::new(u64::MAX);
        let number = NEXT.fetch_sub(1, Ordering::Relaxed);
        Mutex(loom::sync::Mutex::new(value), number)
    }

    /// Waits for the lock and takes it.
    pub fn lock(&self) -> LockResult<MutexGuard<'_, T>> {
        let guard = self.0.lock();
        lock_order::taken(self.1, thread::current().id());
        guard
    }
}

impl<T: Default> Default for Mutex<T> {
    fn default() -> Mutex<T> {
        Mutex::new(T::default())
    }
}

/// Starts a thread that is never joined.
pub fn spawn(name: &'static str, body: impl FnOnce() + Send + 'static) {
    let thread = thread::Builder::new().name(name.into());
    let spawned = thread.stack_size(mode::stack()).spawn(|| {
        body();
        repetition::record(Action::Ends);
    });
    spawned.expect("loom gives threads");
}

/// Lets the other threads run. Use this instead of `loom::thread::yield_now`, which can hide
/// interleavings.
///
/// Loom marks a thread as having yielded, and clears the mark only when it schedules another
/// thread. If no other thread can run, the mark stays, and loom never tries scheduling the marked
/// thread at the next context switch. This function always clears the mark.
pub fn yield_now() {
    thread::yield_now();
    // Unparking this thread clears loom's "yielded" mark. If the mark was not set, the unpark
    // leaves a park token instead, which must be removed. So unpark twice, which always leaves a
    // token, and then park, which consumes the token without a context switch.
    let current = thread::current();
    current.unpark();
    current.unpark();
    thread::park();
}

/// Runs `body` in the current loom thread, but on a stack as large as a spawned thread's. Loom
/// gives its main thread a fixed 32 kB stack, which is too small to start a node.
pub fn on_large_stack(body: impl FnOnce() + Send + 'static) {
    let mut inner = generator::Gn::<()>::new_opt(mode::stack(), body);
    loop {
        inner.resume();
        if inner.is_done() {
            return;
        }
        #[allow(
            deprecated,
            reason = "passes on the call with which loom switches threads"
        )]
        generator::yield_with(());
    }
}
