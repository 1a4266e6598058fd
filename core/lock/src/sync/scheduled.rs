//! The primitives of the checked build: those of loom, with the interface of parking_lot.

use std::cell::Cell;
use std::io;
use std::ops::{Deref, DerefMut};
use std::panic::Location;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use loom::{sync as checked, thread};

use super::model_time;
use super::parking::{Holding, MutexId, Parked, holds_a_mutex};
use crate::outside::Thread;
use crate::{Activity, Step, ThreadActivity};

/// In words. Loom's default is 32 kB, which an assertion that formats a message overflows.
const STACK: usize = 0x8000;

const POISONED: &str = "a panic ends the whole execution";

// All threads of an execution are coroutines on one thread of the system.
std::thread_local! {
    static TAKEN: Cell<u64> = const { Cell::new(0) };
    static WOKEN: Cell<u64> = const { Cell::new(0) };
    static SPINS: Cell<bool> = const { Cell::new(false) };
    static HOOK: Cell<Option<OperationHook>> = const { Cell::new(None) };
    static EXPIRY_HOOK: Cell<Option<ExpiryHook>> = const { Cell::new(None) };
    static STAND_IN: Cell<Option<StandIn>> = const { Cell::new(None) };
    static GAP_HOOK: Cell<Option<fn(Gap)>> = const { Cell::new(None) };
}

/// Receives each operation of the current thread, with its place in the source.
pub type OperationHook = fn(&'static Location<'static>, Operation);

/// Does work of threads that have not started yet. It receives whether the current wait has a
/// timeout, and returns whether there was work.
pub type StandIn = fn(bool) -> bool;

/// Receives a timeout that is about to pass. Returns what the thread must wait for first.
pub type ExpiryHook = fn(Duration) -> Option<fn()>;

/// A place at which a system may switch threads, but loom does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Gap {
    /// The thread has released a mutex, and not for a wait.
    AfterUnlock,
    /// It holds no mutex, and is about to read data behind a lock of std.
    BeforeRead,
}

/// What a thread does with the facade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// It requests a mutex.
    Lock,
    /// It sleeps on a condition variable.
    Wait,
    /// It waits for the end of another thread.
    Join,
    /// It continues after a `Wait` or a `Join`.
    Resume,
    /// It makes a step in a critical section of a monitor.
    Section {
        /// For a monitor without an observer: its address, and the type of its state.
        unobserved: Option<(usize, &'static str)>,
        /// The name of the thread.
        thread: &'static str,
        /// The name of the section.
        section: &'static str,
        /// The step.
        step: Step,
    },
    /// After `Lock`: the position of that mutex among those of this execution.
    Requests(u64),
    /// After `Wait`, if that has a timeout: it has released the mutex.
    Timer,
    /// Its wait has ended without a broadcast.
    Timeout,
    /// After `Wait`, if that has no timeout.
    Sleep,
    /// It asks a cell for its reply, and will wait if there is none.
    Await {
        /// Whether that wait has a timeout.
        has_timeout: bool,
    },
}

/// Installs the hook of the test harness.
pub fn set_operation_hook(hook: Option<OperationHook>) {
    HOOK.set(hook);
}

/// Lets the test harness postpone timeouts.
pub fn set_expiry_hook(hook: Option<ExpiryHook>) {
    EXPIRY_HOOK.set(hook);
}

/// Lets the test harness switch threads at each gap.
pub fn set_gap_hook(hook: Option<fn(Gap)>) {
    GAP_HOOK.set(hook);
}

/// The current thread is about to read data behind a lock of std. Without a hook this does not use
/// loom, so it may run outside a model.
pub fn before_read() {
    if let Some(hook) = GAP_HOOK.get()
        && !holds_a_mutex()
    {
        hook(Gap::BeforeRead);
    }
}

/// From now on, a thread sleeps only if this function finds no work.
pub fn set_stand_in(stand_in: Option<StandIn>) {
    STAND_IN.set(stand_in);
}

/// Runs the stand-in without the mutex. To the caller, its work is a spurious wake-up.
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

/// The number of locks taken so far, in this execution and in earlier ones. A test harness that
/// starts its threads on a lock checks with it that they take no other lock before.
pub fn locks_taken() -> u64 {
    TAKEN.get()
}

/// The number of waits without a timeout that a broadcast has ended so far, in this execution and
/// in earlier ones. Their threads may not have run yet.
pub fn sleepers_woken() -> u64 {
    WOKEN.get()
}

/// Lets `Condvar::wait_soon` spin as it does when shipped. Call it before a condition variable is
/// created. Spinning multiplies the executions, so some models show that it behaves like a plain
/// wait, and the others use the plain wait.
pub fn set_spinning(spins: bool) {
    SPINS.set(spins);
}

pub(super) fn spins() -> bool {
    SPINS.get()
}

/// The shipped function only delays its thread, and the checker tries every delay before a lock.
pub(crate) fn before_lock<T>(_: &Mutex<T>) {}

/// Only the last iteration of a spin has an effect, and the checker runs it at every moment.
pub(super) fn spin_wait<T>(mut event: impl FnMut() -> Option<T>) -> Option<T> {
    event()
}

/// The counter on which a thread spins. It is a mutex, because loom misses some orders of atomic
/// operations. A stale load of the shipped counter equals an earlier load of this one.
pub(super) struct AtomicU32(Option<Mutex<u32>>);

impl Default for AtomicU32 {
    fn default() -> AtomicU32 {
        AtomicU32(spins().then(|| Mutex::new(0)))
    }
}

impl AtomicU32 {
    pub(super) fn load(&self, _: Ordering) -> u32 {
        let counter = self.0.as_ref().expect("spinning is set first");
        *counter.acquire().0
    }

    pub(super) fn fetch_add(&self, more: u32, _: Ordering) {
        if let Some(counter) = &self.0 {
            *counter.acquire().0 += more;
        }
    }
}

/// A mutex that the checker schedules.
pub struct Mutex<T>(checked::Mutex<T>, MutexId);

/// Loom's guard, and the record of its holder.
type Held<'a, T> = (checked::MutexGuard<'a, T>, Holding);

/// Loom's guard moves through a wait, parking_lot's is borrowed. The `Option` gives both the same
/// interface.
pub struct MutexGuard<'a, T>(Option<Held<'a, T>>, &'a Mutex<T>);

impl<T> Mutex<T> {
    /// An unlocked mutex.
    pub fn new(value: T) -> Mutex<T> {
        Mutex(checked::Mutex::new(value), MutexId::new())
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
        (self.0.lock().expect(POISONED), self.1.hold())
    }
}

impl<T> MutexGuard<'_, T> {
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
        &self.0.as_ref().expect("held except inside a wait").0
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0.as_mut().expect("held except inside a wait").0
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
        guard.0 = Some(match &self.kind {
            Kind::Looms(condvar) => {
                drop(held.1);
                (condvar.wait(held.0).expect(POISONED), mutex.1.hold())
            }
            Kind::Parked(parked) => parked.wait(mutex.1, held, || mutex.acquire()),
        });
        report(Location::caller(), Operation::Resume);
    }

    /// A timeout can pass at any moment, so the thread only releases the mutex and requests it
    /// again. If no broadcast has come in between, the time has passed. Other threads may still get
    /// the mutex first, so the thread can find both its event and its deadline.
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
            && let Some(wait) = EXPIRY_HOOK.get().and_then(|hook| hook(timeout))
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

/// A spawned thread that must be joined.
pub struct JoinHandle(thread::JoinHandle<()>);

impl JoinHandle {
    /// Waits until the thread has ended.
    #[track_caller]
    pub fn join(self) -> bool {
        report(Location::caller(), Operation::Join);
        let ended = self.0.join();
        report(Location::caller(), Operation::Resume);
        ended.is_ok()
    }

    /// Whether this is the current thread, which cannot join itself.
    pub fn is_current(&self) -> bool {
        self.0.thread().id() == thread::current().id()
    }
}

/// Starts a named thread.
///
/// # Errors
/// None: the checker provides a thread or panics.
pub fn spawn(name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle> {
    let thread = thread::Builder::new()
        .name(name.into())
        .stack_size(STACK)
        .spawn(body)?;
    Ok(JoinHandle(thread))
}

/// Records nothing: the checker records the steps itself, and no logic reads the board.
pub(crate) struct Board;

impl Board {
    pub(crate) fn new() -> Board {
        Board
    }

    pub(crate) fn wants<T>(&self, _: Thread, _: &'static str, _: &Mutex<T>) {}

    pub(crate) fn enters(&self, _: Thread, _: Option<&std::sync::Arc<()>>, _: &'static str) {}

    pub(crate) fn leaves(&self) {}

    pub(crate) fn set(&self, _: Thread, _: Activity) {}

    pub(crate) fn clear(&self, _: Thread) {}

    pub(crate) fn read(&self) -> Vec<ThreadActivity> {
        Vec::new()
    }
}
