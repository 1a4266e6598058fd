//! Makes loom reorder steps that share data which it does not see.
//!
//! Loom runs two sections of different locks in one order only. That is complete for what each
//! thread sees under its locks, but not for a property that reads across them. If both steps use
//! one [`Conflict`], loom runs them in both orders.

use std::cell::RefCell;

use biglock::lock::sync;

/// Stands for data that loom does not see.
pub(crate) struct Conflict(loom::sync::Mutex<()>);

impl Default for Conflict {
    fn default() -> Conflict {
        Conflict(loom::sync::Mutex::new(()))
    }
}

impl Conflict {
    /// The current step of this thread uses the data. That counts even after a search has stopped:
    /// loom must learn that this thread could have run earlier.
    pub(crate) fn touch(&self) {
        sync::without_switch(|| drop(self.0.lock()));
    }

    /// The thread begins a new step, which uses the data. Other threads may run first.
    pub(crate) fn begin_step(&self) {
        if sync::is_exploring() {
            drop(self.0.lock());
        }
    }

    /// Runs `inside` when no other thread is inside.
    pub(crate) fn hold(&self, inside: impl FnOnce()) {
        let _held = self.0.lock();
        inside();
    }
}

// All threads of an execution are coroutines on one thread of the system.
thread_local! {
    static ALL: RefCell<Option<Conflict>> = const { RefCell::new(None) };
}

/// Whether all acquisitions of locks in this execution conflict with each other. Loom then runs
/// every sequence of sections, and so reaches every state that an invariant can observe.
pub(crate) fn order_all_locks(is_wanted: bool) {
    ALL.set(is_wanted.then(Conflict::default));
}

/// The current thread begins a new step without a lock. Other threads may run first.
pub(crate) fn switch() {
    ALL.with_borrow(|all| all.iter().for_each(Conflict::begin_step));
}

/// The current thread has taken a lock.
pub(crate) fn taken() {
    ALL.with_borrow(|all| all.iter().for_each(Conflict::touch));
}
