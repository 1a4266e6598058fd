//! The mutex, condition variable and threads of the model-checked build. They wrap loom's types in
//! parking_lot's interface, so that the same library code compiles against both.
//!
//! An *execution* is one run of a model, with one interleaving of its threads. The test harness
//! installs the hooks in this file to record each execution and to influence its schedule.

mod threads;

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::panic::Location;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use loom::sync as checked;
pub use loom::thread_local;

pub use self::threads::{
    JoinHandle, JoinHandles, run_once, set_spawn_filter, set_spawn_limit, spawn,
};
use super::model_time;
use super::parking::{Holding, MutexId, Parked, holds_a_mutex};
use crate::outside::Thread;
use crate::{Activity, Step, ThreadActivity};

const POISONED: &str = "a panic ends the whole execution";

// Loom runs all threads of a model as coroutines on one OS thread, so they share these values.
std::thread_local! {
    static TAKEN: Cell<u64> = const { Cell::new(0) };
    static WOKEN: Cell<u64> = const { Cell::new(0) };
    static RUNS_ONCE: Cell<bool> = const { Cell::new(false) };
    static SPINS: Cell<bool> = const { Cell::new(false) };
    static HOOK: Cell<Option<OperationHook>> = const { Cell::new(None) };
    static EXPIRY_HOOK: Cell<Option<ExpiryHook>> = const { Cell::new(None) };
    static STAND_IN: Cell<Option<StandIn>> = const { Cell::new(None) };
    static GAP_HOOK: Cell<Option<fn(Gap)>> = const { Cell::new(None) };
}

/// A callback for each lock, wait or join of the current thread, with the source location of the
/// call.
pub type OperationHook = fn(&'static Location<'static>, Operation);

/// A callback that does the work of background threads that have not started yet, so that a check's
/// setup code can wait for their results. Its argument is true if the caller's wait has a timeout.
/// It returns true if it found work to do.
pub type StandIn = fn(bool) -> bool;

/// A callback that runs just before a wait times out. To postpone the timeout, it returns a
/// blocking function, which the waiting thread calls first.
pub type ExpiryHook = fn() -> Option<fn()>;

/// A point at which an operating system could switch threads, but loom normally does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Gap {
    /// The thread has just unlocked a mutex by dropping its guard.
    AfterUnlock,
    /// The thread is about to read data behind a `std` lock, and holds no loom mutex.
    BeforeRead,
}

/// A synchronisation step of a thread, as reported to the test harness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// The thread is about to lock a mutex.
    Lock,
    /// The thread is about to wait on a condition variable.
    Wait,
    /// The thread is about to join another thread.
    Join,
    /// The thread continues after a `Wait` or a `Join`.
    Resume,
    /// The thread takes a step in a monitor's critical section, such as entering or leaving it.
    Section {
        /// The monitor's address and the type name of its state, which identify it in a diagram.
        /// `None` if the monitor has an observer, which records the step itself, or if the critical
        /// section has panicked.
        unobserved: Option<(usize, &'static str)>,
        /// The name of the thread.
        thread: &'static str,
        /// The name of the critical section.
        section: &'static str,
        /// What the thread does in the critical section.
        step: Step,
    },
    /// Follows `Lock`, and identifies the mutex. Each execution numbers its mutexes in the order of
    /// their creation.
    Requests(u64),
    /// Follows a `Wait` that has a timeout, once the thread has released the mutex.
    Timer,
    /// The thread's wait has timed out before any broadcast arrived.
    Timeout,
    /// Follows a `Wait` that has no timeout.
    Sleep,
    /// The thread receives from a oneshot channel, and will block if the channel is still empty.
    Await {
        /// Whether the thread waits for the channel with a timeout.
        has_timeout: bool,
    },
}

/// Installs or removes the callback through which the test harness observes each `Operation`.
pub fn set_operation_hook(hook: Option<OperationHook>) {
    HOOK.set(hook);
}

/// Lets the test harness postpone timeouts.
pub fn set_expiry_hook(hook: Option<ExpiryHook>) {
    EXPIRY_HOOK.set(hook);
}

/// Installs or removes a callback that runs at each `Gap`, so that the test harness can switch
/// threads at points where loom would not.
pub fn set_gap_hook(hook: Option<fn(Gap)>) {
    GAP_HOOK.set(hook);
}

/// Lets the test harness switch threads before a read of data behind a `std` lock, which loom
/// cannot see. If no gap hook is installed, this does nothing, so it is safe to call outside a
/// model.
pub fn before_read() {
    if let Some(hook) = GAP_HOOK.get()
        && !holds_a_mutex()
    {
        hook(Gap::BeforeRead);
    }
}

/// Installs or removes a callback that runs before each wait, in place of background threads that
/// have not started. The waiting thread sleeps only if the callback finds no work.
pub fn set_stand_in(stand_in: Option<StandIn>) {
    STAND_IN.set(stand_in);
}

/// Runs the `StandIn` callback, if there is one, with the mutex released. Returns true if the
/// callback did some work. The wait must then return at once, like a spurious wake-up.
fn stands_in<T>(guard: &mut MutexGuard<'_, T>, has_timeout: bool) -> bool {
    STAND_IN.take().is_some_and(|stand_in| {
        let has_worked = MutexGuard::unlocked(guard, || stand_in(has_timeout));
        STAND_IN.set(Some(stand_in));
        has_worked
    })
}

#[track_caller]
pub(crate) fn report_await(has_timeout: bool) {
    report(Location::caller(), Operation::Await { has_timeout });
}

fn report(place: &'static Location<'static>, operation: Operation) {
    if let Some(hook) = HOOK.get() {
        hook(place, operation);
    }
}

pub(crate) fn report_step(
    unobserved: Option<(usize, &'static str)>,
    thread: &'static str,
    section: &'static str,
    place: &'static Location<'static>,
    step: Step,
) {
    report(
        place,
        Operation::Section {
            unobserved,
            thread,
            section,
            step,
        },
    );
}

/// The total number of `Mutex::lock` calls that have returned, over all executions. The test
/// harness uses it to check that a new thread takes no lock before it reaches the start barrier.
pub fn locks_taken() -> u64 {
    TAKEN.get()
}

/// The total number of untimed waits that a broadcast has ended, over all executions. A wait counts
/// as soon as its thread is notified, even if that thread has not run yet.
pub fn sleepers_woken() -> u64 {
    WOKEN.get()
}

/// Sets whether `Condvar::wait_soon` spins before it sleeps, as it does in production. Call this
/// before creating any condition variable. Spinning multiplies the number of interleavings, so only
/// a few models enable it, to show that it behaves like a plain wait.
pub fn set_spinning(spins: bool) {
    SPINS.set(spins);
}

pub(super) fn spins() -> bool {
    SPINS.get()
}

/// Does nothing. In production, this function briefly delays a thread before it locks a mutex, and
/// loom already explores every such delay.
pub(crate) fn before_lock<T>(_: &Mutex<T>) {}

/// Polls `event` once instead of spinning. Only the last poll of a spin affects its result, and
/// loom tries this single poll at every possible point.
pub(super) fn spin_wait<T>(mut event: impl FnMut() -> Option<T>) -> Option<T> {
    event()
}

/// Replaces the atomic broadcast counter that a spinning thread polls; `None` if spinning is off.
/// It uses a mutex because loom misses some orders of atomic operations. Stale reads of the real
/// atomic are still covered, because a stale read is equivalent to reading earlier.
pub(super) struct AtomicU32(Option<Mutex<u32>>);

impl Default for AtomicU32 {
    fn default() -> AtomicU32 {
        AtomicU32(spins().then(|| Mutex::new(0)))
    }
}

impl AtomicU32 {
    pub(super) fn load(&self, _: Ordering) -> u32 {
        let counter = self.0.as_ref().expect("spinning is set first");
        *counter.acquire()
    }

    pub(super) fn fetch_add(&self, more: u32, _: Ordering) {
        if let Some(counter) = &self.0 {
            *counter.acquire() += more;
        }
    }
}

/// A mutex that the checker schedules.
pub struct Mutex<T>(Inner<T>, MutexId);

enum Inner<T> {
    Looms(checked::Mutex<T>),
    /// For [`run_once`]. Loom counts a thread's locks in 16 bits, which a simulation exceeds.
    Plain(std::sync::Mutex<T>),
}

enum Held<'a, T> {
    /// Loom's mutex guard, paired with a token that records which thread holds the mutex.
    Looms(checked::MutexGuard<'a, T>, Holding),
    Plain(std::sync::MutexGuard<'a, T>),
}

/// A mutex guard with parking_lot's interface. Loom's `Condvar::wait` takes the guard by value,
/// while parking_lot's borrows it, so the inner guard is in an `Option` that is empty during a
/// wait.
pub struct MutexGuard<'a, T>(Option<Held<'a, T>>, &'a Mutex<T>);

impl<T> Mutex<T> {
    /// An unlocked mutex.
    pub fn new(value: T) -> Mutex<T> {
        let inner = if RUNS_ONCE.get() {
            Inner::Plain(value.into())
        } else {
            Inner::Looms(checked::Mutex::new(value))
        };
        Mutex(inner, MutexId::new())
    }

    /// Waits for the lock and takes it.
    #[track_caller]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        report(Location::caller(), Operation::Lock);
        report(Location::caller(), Operation::Requests(self.1.position()));
        let held = self.acquire();
        TAKEN.set(TAKEN.get() + 1);
        MutexGuard(Some(held), self)
    }

    fn acquire(&self) -> Held<'_, T> {
        match &self.0 {
            Inner::Looms(mutex) => Held::Looms(mutex.lock().expect(POISONED), self.1.hold()),
            Inner::Plain(mutex) => {
                Held::Plain(mutex.lock().unwrap_or_else(PoisonError::into_inner))
            }
        }
    }
}

impl<T> MutexGuard<'_, T> {
    /// An ordinary unlock. Loom lets any thread take the lock next, which includes the fair choice.
    pub fn unlock_fair(guard: Self) {
        drop(guard);
    }

    pub(super) fn unlocked<R>(guard: &mut Self, body: impl FnOnce() -> R) -> R {
        guard.0 = None;
        let result = body();
        guard.0 = Some(guard.1.acquire());
        result
    }
}

impl<T> Drop for MutexGuard<'_, T> {
    fn drop(&mut self) {
        self.0 = None;
        GAP_HOOK.get().inspect(|hook| hook(Gap::AfterUnlock));
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;
    fn deref(&self) -> &T {
        self.0.as_ref().expect("held except inside a wait")
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().expect("held except inside a wait")
    }
}

impl<T> Deref for Held<'_, T> {
    type Target = T;
    fn deref(&self) -> &T {
        match self {
            Held::Looms(guard, _) => guard,
            Held::Plain(guard) => guard,
        }
    }
}

impl<T> DerefMut for Held<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        match self {
            Held::Looms(guard, _) => guard,
            Held::Plain(guard) => guard,
        }
    }
}

/// A condition variable that the checker schedules.
pub(super) struct Sleepers {
    kind: Kind,
    broadcasts: AtomicU64,
    asleep: AtomicU64,
}

enum Kind {
    Looms(checked::Condvar),
    Parked(Parked),
}

impl Default for Sleepers {
    fn default() -> Sleepers {
        let looms = || Kind::Looms(checked::Condvar::new());
        Sleepers {
            kind: Parked::if_selected().map_or_else(looms, Kind::Parked),
            broadcasts: AtomicU64::new(0),
            asleep: AtomicU64::new(0),
        }
    }
}

impl Sleepers {
    #[track_caller]
    pub(super) fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        if stands_in(guard, false) {
            return;
        }
        report(Location::caller(), Operation::Wait);
        report(Location::caller(), Operation::Sleep);
        let held = guard.0.take().expect("held when a wait begins");
        let mutex = guard.1;
        self.asleep.fetch_add(1, Ordering::Relaxed);
        guard.0 = Some(match (&self.kind, held) {
            (_, Held::Plain(_)) => panic!("the only thread of a simulation would wait for ever"),
            (Kind::Looms(condvar), Held::Looms(held, holding)) => {
                drop(holding);
                Held::Looms(condvar.wait(held).expect(POISONED), mutex.1.hold())
            }
            (Kind::Parked(parked), held) => parked.wait(mutex.1, held, || mutex.acquire()),
        });
        report(Location::caller(), Operation::Resume);
    }

    /// Models a wait with a timeout, which loom does not support. A timeout can expire at any
    /// point, so the thread just unlocks the mutex and locks it again. If no broadcast arrived in
    /// between, the wait has timed out. The thread then releases the mutex once more, because in a
    /// real run the awaited event can also happen between the timeout and the return.
    #[track_caller]
    pub(super) fn wait_for<T>(&self, guard: &mut MutexGuard<'_, T>, timeout: Duration) {
        if stands_in(guard, true) {
            return;
        }
        let (place, broadcasts) = (Location::caller(), self.broadcasts.load(Ordering::Relaxed));
        let (end, wake_up) = (model_time::end_of(timeout), model_time::wake_up_of(timeout));
        report(place, Operation::Wait);
        MutexGuard::unlocked(guard, || report(place, Operation::Timer));
        let is_quiet = || broadcasts == self.broadcasts.load(Ordering::Relaxed);
        if is_quiet()
            && let Some(wait) = EXPIRY_HOOK.get().and_then(|hook| hook())
        {
            MutexGuard::unlocked(guard, wait);
        }
        if is_quiet() {
            model_time::advance(end);
            MutexGuard::unlocked(guard, || report(place, Operation::Timeout));
        } else {
            model_time::advance(wake_up);
        }
        report(place, Operation::Resume);
    }

    /// Wakes all threads that wait.
    pub(super) fn notify_all(&self) {
        self.broadcasts.fetch_add(1, Ordering::Relaxed);
        match &self.kind {
            Kind::Looms(condvar) => condvar.notify_all(),
            Kind::Parked(parked) => parked.notify_all(),
        }
        WOKEN.set(WOKEN.get() + self.asleep.swap(0, Ordering::Relaxed));
    }
}

/// A no-op replacement for the table that shows what each thread is doing. That table is only for
/// diagnostics, and the test harness keeps its own record.
pub(crate) struct Board;

impl Board {
    pub(crate) fn new() -> Board {
        Board
    }

    pub(crate) fn wants<T>(&self, _: Thread, _: &'static str, _: &Mutex<T>) {}

    pub(crate) fn enters(&self, _: Thread, _: Option<&std::sync::Arc<()>>, _: &'static str) {}

    pub(crate) fn leaves(&self) {}

    pub(crate) fn set(&self, _: Thread, _: Activity) {}

    pub(crate) fn blocks(&self, _: Thread, _: &'static str) {}

    pub(crate) fn unblocks(&self, _: Thread, _: &'static str) {}

    pub(crate) fn clear(&self, _: Thread) {}

    pub(crate) fn read(&self) -> Vec<ThreadActivity> {
        Vec::new()
    }
}
