//! The wait without repeats of the checked build.
//!
//! With loom's `Condvar`, a woken thread is runnable but does not yet request its mutex. Loom can
//! switch threads both before it runs and before it takes the mutex. Both switches lead to the same
//! order of locks, and loom searches everything behind them twice. Here a sleeper parks, a
//! broadcast unparks it, and it takes a free mutex in the step in which it wakes.
//!
//! Loom sees neither this wait nor this broadcast, so it orders them only by the mutex. That is
//! sound if one mutex guards all waits and broadcasts of a condition variable. This module detects
//! every other use. The harness must then discard its search and repeat it with loom's `Condvar`:
//! see [`has_unguarded_broadcast`]. Loom's `Condvar` is the default.

use std::cell::{Cell, RefCell};
use std::sync::{Mutex, MutexGuard, PoisonError};

use loom::thread::{self, Thread, ThreadId};

/// Receives the number of a mutex, and the thread that has taken it.
pub type LockHook = fn(u64, ThreadId);

// All threads of an execution are coroutines on one thread of the system.
std::thread_local! {
    static PARKS: Cell<bool> = const { Cell::new(false) };
    static EXPLORES: Cell<bool> = const { Cell::new(true) };
    static IS_ATOMIC: Cell<bool> = const { Cell::new(false) };
    static UNGUARDED: Cell<bool> = const { Cell::new(false) };
    static MUTEXES: Cell<u64> = const { Cell::new(0) };
    static FIRST_MUTEX: Cell<u64> = const { Cell::new(0) };
    static HOLDERS: RefCell<Vec<(MutexId, ThreadId)>> = const { RefCell::new(Vec::new()) };
    static HOOK: Cell<Option<LockHook>> = const { Cell::new(None) };
    static AFTER_UNLOCK: Cell<Option<fn()>> = const { Cell::new(None) };
}

/// Forgets the previous execution and selects loom's `Condvar`. Call it first in each execution.
pub fn begin_execution() {
    PARKS.set(false);
    EXPLORES.set(true);
    UNGUARDED.set(false);
    FIRST_MUTEX.set(MUTEXES.get());
    HOLDERS.with_borrow_mut(Vec::clear);
}

/// Selects the wait without repeats. Call it before the execution creates a condition variable. The
/// caller must check [`has_unguarded_broadcast`] after each execution, and must use [`explore`] and
/// [`stop_exploring`] instead of loom's functions.
pub fn set_parking(parks: bool) {
    PARKS.set(parks);
}

/// Whether this execution has used a condition variable without the mutex of its sleepers. The
/// execution is a possible one, but a search with the wait without repeats can miss others.
pub fn has_unguarded_broadcast() -> bool {
    UNGUARDED.get()
}

/// Lets loom search every interleaving from here on.
pub fn explore() {
    EXPLORES.set(true);
    loom::explore();
}

/// Lets loom run one interleaving from here on.
pub fn stop_exploring() {
    if EXPLORES.replace(false) {
        loom::stop_exploring();
    }
}

/// Whether loom searches every interleaving at this point.
pub fn is_exploring() -> bool {
    EXPLORES.get()
}

/// Runs `body`, which must not block, as part of the thread's current step. If it conflicts with
/// another thread, loom backtracks to the last switch that it explores: the one to this thread.
pub fn without_switch<R>(body: impl FnOnce() -> R) -> R {
    if !is_exploring() || IS_ATOMIC.replace(true) {
        return body();
    }
    loom::stop_exploring();
    let result = body();
    loom::explore();
    IS_ATOMIC.set(false);
    result
}

/// Installs the function that records the order of locks.
pub fn set_lock_hook(hook: Option<LockHook>) {
    HOOK.set(hook);
}

/// The current thread is about to release a mutex. After that, it calls `then`, which may block.
pub fn after_unlock(then: fn()) {
    AFTER_UNLOCK.set(Some(then));
}

/// Whether the current thread holds any mutex.
pub(super) fn holds_a_mutex() -> bool {
    let current = thread::current().id();
    HOLDERS.with_borrow(|holders| holders.iter().any(|(_, holder)| *holder == current))
}

/// Identifies a mutex. Its address cannot, because a mutex moves and an address is used again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct MutexId(u64);

impl MutexId {
    pub(super) fn new() -> MutexId {
        MutexId(MUTEXES.replace(MUTEXES.get() + 1))
    }

    /// Its position among the mutexes that this execution has created.
    #[track_caller]
    pub(super) fn position(self) -> u64 {
        self.0.checked_sub(FIRST_MUTEX.get()).expect(
            "executions differ: this lock is left from an earlier one, in a static or thread-local",
        )
    }

    /// Records that the current thread holds the mutex until it drops the result.
    pub(super) fn hold(self) -> Holding {
        let thread = thread::current().id();
        HOLDERS.with_borrow_mut(|holders| holders.push((self, thread)));
        if let Some(hook) = HOOK.get() {
            hook(self.0, thread);
        }
        Holding(self)
    }

    fn is_free(self) -> bool {
        HOLDERS.with_borrow(|holders| holders.iter().all(|(mutex, _)| *mutex != self))
    }
}

/// The record that a thread holds a mutex.
pub(super) struct Holding(MutexId);

impl Drop for Holding {
    fn drop(&mut self) {
        HOLDERS.with_borrow_mut(|holders| holders.retain(|(mutex, _)| *mutex != self.0));
        if let Some(then) = AFTER_UNLOCK.take() {
            then();
        }
    }
}

/// A condition variable whose sleepers park. Loom does not see its lock, and no thread switch
/// happens while that is held.
#[derive(Default)]
pub(super) struct Parked(Mutex<State>);

#[derive(Default)]
struct State {
    /// Only threads that are parked: loom mishandles an unpark of any other thread.
    sleepers: Vec<Thread>,
    /// The mutexes that were held in every wait and broadcast. `None` before the first one.
    guards: Option<Vec<MutexId>>,
    has_waited: bool,
}

impl Parked {
    /// A condition variable, if the harness has selected this kind.
    pub(super) fn if_selected() -> Option<Parked> {
        PARKS.get().then(Parked::default)
    }

    /// Drops `guard`, which holds `mutex`, sleeps until a broadcast, and calls `lock`.
    pub(super) fn wait<G>(&self, mutex: MutexId, guard: G, lock: impl FnOnce() -> G) -> G {
        let mut state = self.state();
        state.has_waited = true;
        state.used_with(std::iter::once(mutex));
        state.sleepers.push(thread::current());
        drop(state);
        // Loom switches no threads at a release, so no broadcast comes before the park.
        drop(guard);
        thread::park();
        if mutex.is_free() {
            without_switch(lock)
        } else {
            lock()
        }
    }

    /// Wakes all threads that wait.
    pub(super) fn notify_all(&self) {
        let mut state = self.state();
        let current = thread::current().id();
        HOLDERS.with_borrow(|holders| {
            let own = holders.iter().filter(|(_, holder)| *holder == current);
            state.used_with(own.map(|(mutex, _)| *mutex));
        });
        state.sleepers.drain(..).for_each(|thread| thread.unpark());
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Records a wait or a broadcast under these mutexes. A broadcast before the first wait counts,
    /// too: in another interleaving it comes after that wait.
    fn used_with(&mut self, held: impl Iterator<Item = MutexId> + Clone) {
        let guards = self.guards.get_or_insert_with(|| held.clone().collect());
        guards.retain(|guard| held.clone().any(|mutex| mutex == *guard));
        if self.has_waited && guards.is_empty() {
            UNGUARDED.set(true);
        }
    }
}
