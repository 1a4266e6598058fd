//! The facade: the only module that names parking_lot or loom.
//!
//! By default it uses parking_lot and the threads of std. With `--cfg biglock_loom` the same names
//! are loom's, and the checker schedules every lock, wait, broadcast and thread of Biglock in every
//! possible order. The facade offers a mutex, a condition variable that waits and broadcasts, and
//! threads that are spawned and joined. This is the part of loom that was validated. There is no
//! `try_lock`, no `notify_one` and no park. The checked build has a second way to wait, with which
//! loom repeats fewer executions: see `sync/parking.rs`. Its timeouts follow `sync/model_time.rs`.
//!
//! Logic reads one atomic: the counter of broadcasts on which `Condvar::wait_soon` spins. The
//! checked build replaces it with a mutex, because loom misses some orders of atomic operations. So
//! the models check the protocol of the spin, but not the memory order of the shipped counter.
//!
//! Reference counts are std's `Arc` in both builds: no code relies on the memory order of their
//! operations.

#[cfg(biglock_loom)]
use self::scheduled as imp;
#[cfg(not(biglock_loom))]
use self::shipped as imp;

pub use super::observer::{Activity, ThreadActivity};
pub(crate) use imp::{Board, before_lock, report_await, report_step};
#[cfg(not(biglock_loom))]
pub(crate) use shipped::model_time;
// For the transport, whose threads the checker schedules too.
#[doc(hidden)]
pub use imp::{JoinHandle, spawn};
// For `KvStore`, whose lock is that of std.
#[doc(hidden)]
pub use imp::before_read;
// For the few locks of a node that are not monitors.
#[doc(hidden)]
pub use {
    condvar::Condvar,
    imp::{Mutex, MutexGuard},
};
// The harness and the tests of the checker use the facade directly. No program links such a build.
#[cfg(biglock_loom)]
#[doc(hidden)]
pub use {
    imp::{Gap, set_expiry_hook, set_gap_hook, set_stand_in, sleepers_woken},
    parking::{after_unlock, without_switch},
};
#[cfg(biglock_loom)]
pub use {
    imp::{Operation, OperationHook, locks_taken, set_operation_hook, set_spinning},
    parking::{
        LockHook, begin_execution, explore, has_unguarded_broadcast, is_exploring, set_lock_hook,
        set_parking, stop_exploring,
    },
};

// The former names.
#[cfg(biglock_loom)]
#[doc(hidden)]
pub use self::{OperationHook as Probe, set_operation_hook as set_probe};

#[cfg(all(feature = "deadlock-detection", not(biglock_loom)))]
pub use imp::find_deadlocks;

/// Whether this build checks all invariants whenever a thread leaves a section or waits in it, and
/// not only the cheap ones.
pub const CHECKED: bool = cfg!(any(debug_assertions, biglock_loom));

/// The same source in both builds.
mod condvar {
    use std::sync::atomic::Ordering::Relaxed;
    use std::time::Duration;

    use super::imp::{AtomicU32, MutexGuard, Sleepers, spin_wait, spins};

    /// A condition variable. It only broadcasts; `Section::wait_until` adds the predicate.
    #[derive(Default)]
    pub struct Condvar {
        sleepers: Sleepers,
        /// The number of broadcasts. Only changed with the lock held.
        broadcasts: AtomicU32,
    }

    impl Condvar {
        /// A condition variable on which no thread waits.
        pub fn new() -> Condvar {
            Condvar::default()
        }

        /// Releases the lock, sleeps until a broadcast or for `timeout`, and takes the lock again.
        #[track_caller]
        pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>, timeout: Option<Duration>) {
            match timeout {
                None => self.sleepers.wait(guard),
                Some(timeout) => {
                    self.sleepers.wait_for(guard, timeout);
                }
            }
        }

        /// The same for a thread that expects the broadcast soon. Before it sleeps, it releases the
        /// lock and spins until the broadcast, for a moment at most.
        #[track_caller]
        pub fn wait_soon<T>(&self, guard: &mut MutexGuard<'_, T>, timeout: Option<Duration>) {
            if !spins() {
                return self.wait(guard, timeout);
            }
            let before = self.broadcasts.load(Relaxed);
            let happened = || self.broadcasts.load(Relaxed) != before;
            MutexGuard::unlocked(guard, || {
                spin_wait(|| happened().then_some(()));
            });
            // The lock is held again, so no broadcast can come between this check and the sleep.
            if !happened() {
                self.wait(guard, timeout);
            }
        }

        /// Wakes all threads that wait. Call it with the lock held.
        #[inline]
        pub fn notify_all(&self) {
            self.broadcasts.fetch_add(1, Relaxed);
            self.sleepers.notify_all();
        }
    }
}

#[cfg(not(biglock_loom))]
mod shipped {
    use std::io;
    use std::panic::Location;
    pub(super) use std::sync::atomic::AtomicU32;
    use std::thread;

    pub(super) use parking_lot::Condvar as Sleepers;
    pub use parking_lot::{Mutex, MutexGuard};

    pub(crate) use super::board::Board;
    use crate::Step;
    pub(super) use crate::spin::{spin_wait, spins};

    /// Delays a thread that is about to request this lock, if that may spare it a yield.
    #[inline]
    pub(crate) fn before_lock<T>(mutex: &Mutex<T>) {
        if mutex.is_locked() {
            crate::spin::await_release(&|| mutex.is_locked());
        }
    }

    /// Only the checker may switch threads here.
    #[inline(always)]
    pub fn before_read() {}

    /// Only a model has a time of its own.
    pub(crate) mod model_time {
        use biglock_base::Time;

        pub(crate) fn now() -> Option<Time> {
            None
        }

        pub(crate) fn advance(_: Time) {}

        pub(crate) fn ends_all_waits() -> bool {
            false
        }
    }

    /// Only the checker records steps.
    #[inline(always)]
    pub(crate) fn report_step(
        _: Option<(usize, &str)>,
        _: &str,
        _: &str,
        _: &Location<'_>,
        _: Step,
    ) {
    }

    #[inline(always)]
    pub(crate) fn report_await(_: bool) {}

    /// A spawned thread that must be joined.
    #[derive(Debug)]
    pub struct JoinHandle(thread::JoinHandle<()>);

    impl JoinHandle {
        /// Waits until the thread has ended. Returns false if it panicked.
        pub fn join(self) -> bool {
            self.0.join().is_ok()
        }

        /// Whether this is the current thread, which cannot join itself.
        pub fn is_current(&self) -> bool {
            self.0.thread().id() == thread::current().id()
        }
    }

    /// Starts a named thread.
    ///
    /// # Errors
    /// If the system cannot create a thread.
    pub fn spawn(name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle> {
        let thread = thread::Builder::new().name(name.into()).spawn(body)?;
        Ok(JoinHandle(thread))
    }

    /// Cycles of threads that wait for each other's locks, each as the text of the threads'
    /// backtraces. Empty if there is none. Each cycle is reported once. Its threads stay blocked.
    #[cfg(feature = "deadlock-detection")]
    pub fn find_deadlocks() -> Vec<String> {
        let cycles = parking_lot::deadlock::check_deadlock();
        let texts = cycles.iter().map(|cycle| {
            let threads = cycle.iter().map(|thread| {
                let (id, backtrace) = (thread.thread_id(), thread.backtrace());
                format!("{id:?} waits for a lock at\n{backtrace:?}")
            });
            threads.collect::<Vec<_>>().join("\n")
        });
        texts.collect()
    }
}

#[cfg(not(biglock_loom))]
mod board;
#[cfg(biglock_loom)]
#[doc(hidden)]
pub mod model_time;
#[cfg(biglock_loom)]
mod parking;
#[cfg(biglock_loom)]
mod scheduled;
