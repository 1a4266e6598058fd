//! Makes loom try both orders of two steps that access the same data without loom's knowledge.
//!
//! Loom treats critical sections of different locks as independent, and runs them in one order
//! only. The order makes no difference to the threads, but an invariant that spans several locks
//! might fail only in the order that loom skips. To force both orders, each of the two steps
//! briefly locks the same dummy mutex, a [`Conflict`].

use std::cell::RefCell;

use biglock::lock::sync;

/// A dummy loom mutex that represents shared data which loom cannot see.
pub(crate) struct Conflict(loom::sync::Mutex<()>);

impl Default for Conflict {
    fn default() -> Conflict {
        Conflict(loom::sync::Mutex::new(()))
    }
}

impl Conflict {
    /// Reports an access to the shared data by locking and unlocking the dummy mutex. Loom cannot
    /// switch threads during this call.
    ///
    /// The access is reported even if loom has stopped exploring the rest of this execution. It may
    /// conflict with an earlier access by another thread, and loom must then try the opposite order
    /// in a later execution.
    pub(crate) fn touch(&self) {
        sync::without_switch(|| drop(self.0.lock()));
    }

    /// Lets loom switch threads, and then locks and unlocks the dummy mutex to report that this
    /// thread's next step accesses the shared data.
    pub(crate) fn begin_step(&self) {
        if sync::is_exploring() {
            drop(self.0.lock());
        }
    }

    /// Runs `inside` with the mutex held.
    pub(crate) fn hold(&self, inside: impl FnOnce()) {
        let _held = self.0.lock();
        inside();
    }
}

// Loom runs all model threads as coroutines on one OS thread, so they share this state.
thread_local! {
    static ALL: RefCell<Option<Conflict>> = const { RefCell::new(None) };
}

/// Sets whether loom treats all lock acquisitions in this execution as dependent, even those of
/// different locks. Loom then tries every order of critical sections, and so reaches every state
/// that an invariant can observe.
pub(crate) fn order_all_locks(is_wanted: bool) {
    ALL.set(is_wanted.then(Conflict::default));
}

/// Lets loom switch threads here, although the code under test takes no lock. Has an effect only if
/// loom is trying all lock acquisitions in every order (see `order_all_locks`).
pub(crate) fn switch() {
    ALL.with_borrow(|all| all.iter().for_each(Conflict::begin_step));
}

/// Called after each lock acquisition. If `order_all_locks` was enabled, touches a dummy mutex that
/// all threads share, so that loom also reorders acquisitions of different locks.
pub(crate) fn taken() {
    ALL.with_borrow(|all| all.iter().for_each(Conflict::touch));
}
