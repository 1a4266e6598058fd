//! The few functions of loom that the harness calls.

pub use loom::{
    explore, stop_exploring,
    sync::{Mutex, MutexGuard},
    thread::yield_now,
};

use loom::thread;

/// Words, not bytes. Large enough for a failing assertion.
const STACK: usize = 0x8000;

/// Starts a thread that is never joined.
pub fn spawn(name: &'static str, body: impl FnOnce() + Send + 'static) {
    let thread = thread::Builder::new().name(name.into()).stack_size(STACK);
    thread.spawn(body).expect("loom gives threads");
}

/// Runs `body` in the current thread of loom, on a stack as large as that of a spawned thread. The
/// main thread has 32 kB, which is too little to start a node, and loom has no setting for it.
pub fn on_large_stack(body: impl FnOnce() + Send + 'static) {
    let mut inner = generator::Gn::<()>::new_opt(STACK, body);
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
