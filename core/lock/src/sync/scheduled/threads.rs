//! Spawns and joins threads in the model-checked build.

use std::cell::Cell;
use std::io;
use std::ops::{Deref, DerefMut};
use std::panic::Location;
use std::sync::OnceLock;

use loom::thread;

use super::{Mutex, MutexGuard, Operation, POISONED, RUNS_ONCE, report};

/// The stack size of a spawned thread, in machine words. Loom's default of 32 kB overflows when an
/// assertion formats its message.
const STACK: usize = 0x8000;

std::thread_local! {
    static SPAWN_FILTER: Cell<Option<&'static str>> = const { Cell::new(None) };
    static SPAWNS_LEFT: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// Makes `spawn` start only the thread with this name, or all threads if the name is `None`. The
/// other threads behave as if they had already ended. Loom supports only five threads, so a model
/// that started all threads of a node would have no room for concurrent callers.
pub fn set_spawn_filter(name: Option<&'static str>) {
    SPAWN_FILTER.set(name);
}

/// Lets `spawn` start this many more threads. It then fails, as it does when a process has reached
/// its thread limit. `None` removes the limit.
pub fn set_spawn_limit(threads: Option<usize>) {
    SPAWNS_LEFT.set(threads.unwrap_or(usize::MAX));
}

/// Starts a named thread.
///
/// # Errors
/// Only if `set_spawn_limit` forbids the thread. Loom panics if the model has too many threads.
pub fn spawn(name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle> {
    if SPAWN_FILTER.get().is_some_and(|only| only != name) {
        return Ok(JoinHandle(None));
    }
    let left = SPAWNS_LEFT.get().checked_sub(1);
    SPAWNS_LEFT.set(left.ok_or(io::ErrorKind::WouldBlock)?);
    let builder = thread::Builder::new().name(name.into()).stack_size(STACK);
    Ok(JoinHandle(Some(builder.spawn(body)?)))
}

/// Runs `body` in a single execution, without a search. This lets a long single-threaded test, such
/// as a simulation, use locks. Loom does not schedule them, so `body` must start no thread.
pub fn run_once(body: impl FnOnce() + Clone + Send + Sync + 'static) {
    let mut builder = loom::model::Builder::new();
    builder.max_branches = 1000;
    builder.expect_explicit_explore = true;
    // Ignore the `LOOM_*` environment variables.
    (builder.max_permutations, builder.max_duration) = (None, None);
    (builder.checkpoint_file, builder.location, builder.log) = (None, false, false);
    builder.check(move || {
        crate::sync::begin_execution();
        // Loom would count each broadcast on its own condition variable.
        crate::sync::set_parking(true);
        RUNS_ONCE.set(true);
        // The stack of loom's first thread is small, and cannot be configured.
        let spawned = thread::Builder::new()
            .stack_size(8 * STACK)
            .spawn(body.clone());
        spawned
            .expect("loom starts a thread")
            .join()
            .expect(POISONED);
        RUNS_ONCE.set(false);
    });
}

/// A spawned thread that must be joined. The handle is empty if `set_spawn_filter` kept the thread
/// from starting.
pub struct JoinHandle(Option<thread::JoinHandle<()>>);

impl JoinHandle {
    /// Waits until the thread has ended.
    #[track_caller]
    pub fn join(self) -> bool {
        let Some(thread) = self.0 else {
            return true;
        };
        report(Location::caller(), Operation::Join);
        let ended = thread.join();
        report(Location::caller(), Operation::Resume);
        ended.is_ok()
    }

    /// Whether this is the current thread, which cannot join itself.
    pub fn is_current(&self) -> bool {
        let id = self.0.as_ref().map(|handle| handle.thread().id());
        id == Some(thread::current().id())
    }
}

/// A list of threads that have yet to be joined, behind a mutex.
///
/// Loom schedules the mutex only once a thread has been added. The node in a user's check spawns no
/// threads, and switching threads at its empty list would only multiply the interleavings.
#[derive(Default)]
pub struct JoinHandles {
    handles: std::sync::Mutex<Vec<JoinHandle>>,
    /// Once this loom mutex exists, a thread must hold it to lock `handles`.
    scheduled: OnceLock<Mutex<()>>,
}

impl JoinHandles {
    /// Locks the list.
    #[track_caller]
    pub fn lock(&self) -> impl DerefMut<Target = Vec<JoinHandle>> {
        let handles = || self.handles.lock().expect(POISONED);
        let scheduled = if self.scheduled.get().is_none() && handles().is_empty() {
            None
        } else {
            Some(self.scheduled.get_or_init(|| Mutex::new(())).lock())
        };
        HandlesGuard {
            handles: handles(),
            _scheduled: scheduled,
        }
    }
}

struct HandlesGuard<'a> {
    // Declared first, so that the `std` mutex is free before loom can run another thread.
    handles: std::sync::MutexGuard<'a, Vec<JoinHandle>>,
    _scheduled: Option<MutexGuard<'a, ()>>,
}

impl Deref for HandlesGuard<'_> {
    type Target = Vec<JoinHandle>;
    fn deref(&self) -> &Vec<JoinHandle> {
        &self.handles
    }
}

impl DerefMut for HandlesGuard<'_> {
    fn deref_mut(&mut self) -> &mut Vec<JoinHandle> {
        &mut self.handles
    }
}
