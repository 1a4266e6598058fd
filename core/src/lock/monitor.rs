//! The monitor: one lock, its condition variables, and the rules for using both.

use std::any::Any;
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::Clock;
use super::sync::{Activity, Board, CHECKED, Condvar, Mutex, MutexGuard, ThreadActivity};
use crate::Time;

/// A thread's permission for operations that may block: sending, syncing a disk, sleeping, logging,
/// and calling the user's code.
///
/// Every such operation takes `&Outside`, and [`Monitor::enter`] borrows it as `&mut`. A thread
/// that holds the lock therefore cannot lend its permission: blocking under the lock does not
/// compile.
///
/// ```compile_fail,E0502
/// use biglock::lock::{Monitor, Outside};
/// # use biglock::lock::Guarded;
/// # struct Votes(u32);
/// # impl Guarded for Votes {
/// #     type Digest = u32;
/// #     type Audience = ();
/// #     const AUDIENCES: &[()] = &[()];
/// #     fn digest(&self) -> u32 { self.0 }
/// #     fn check(&self, _: &u32) -> Result<(), String> { Ok(()) }
/// #     fn give_up(&mut self, _: &'static str) {}
/// # }
/// fn send(outside: &Outside, term: u32) { /* a system call */ }
///
/// let monitor = Monitor::new(Votes(0));
/// let mut outside = Outside::claim("election");
/// monitor.enter(&mut outside, "campaign", |votes| {
///     votes.0 += 1;
///     send(&outside, votes.0); // error[E0502]: cannot borrow `outside` as immutable
/// });
/// ```
///
/// Instead, return the value from the section and send it afterwards:
///
/// ```
/// # use biglock::lock::{Monitor, Outside, Guarded};
/// # struct Votes(u32);
/// # impl Guarded for Votes {
/// #     type Digest = u32;
/// #     type Audience = ();
/// #     const AUDIENCES: &[()] = &[()];
/// #     fn digest(&self) -> u32 { self.0 }
/// #     fn check(&self, _: &u32) -> Result<(), String> { Ok(()) }
/// #     fn give_up(&mut self, _: &'static str) {}
/// # }
/// # fn send(outside: &Outside, term: u32) {}
/// # let monitor = Monitor::new(Votes(0));
/// # let mut outside = Outside::claim("election");
/// let votes = monitor.enter(&mut outside, "campaign", |votes| {
///     votes.0 += 1;
///     votes.0
/// });
/// send(&outside, votes);
/// ```
///
/// The same error prevents writing to the disk in a section, sleeping in it, and entering a second
/// time, which would deadlock:
///
/// ```compile_fail,E0502
/// # use biglock::lock::{Monitor, Outside, Guarded};
/// # struct Votes(u32);
/// # impl Guarded for Votes {
/// #     type Digest = u32;
/// #     type Audience = ();
/// #     const AUDIENCES: &[()] = &[()];
/// #     fn digest(&self) -> u32 { self.0 }
/// #     fn check(&self, _: &u32) -> Result<(), String> { Ok(()) }
/// #     fn give_up(&mut self, _: &'static str) {}
/// # }
/// # let monitor = Monitor::new(Votes(0));
/// # let mut outside = Outside::claim("disk");
/// use biglock::{Batch, HardState, MemoryStorage, Storage};
/// let mut disk = MemoryStorage::new();
/// monitor.enter(&mut outside, "persist", |votes| {
///     disk.write(&outside, Batch::new(HardState::default())) // error[E0502]
/// });
/// ```
///
/// ```compile_fail,E0502
/// # use biglock::lock::{Monitor, Outside, Guarded};
/// # struct Votes(u32);
/// # impl Guarded for Votes {
/// #     type Digest = u32;
/// #     type Audience = ();
/// #     const AUDIENCES: &[()] = &[()];
/// #     fn digest(&self) -> u32 { self.0 }
/// #     fn check(&self, _: &u32) -> Result<(), String> { Ok(()) }
/// #     fn give_up(&mut self, _: &'static str) {}
/// # }
/// # let monitor = Monitor::new(Votes(0));
/// # let mut outside = Outside::claim("election");
/// # fn sleep_a_moment(outside: &Outside) {}
/// monitor.enter(&mut outside, "poll", |votes| {
///     while votes.0 < 2 {
///         sleep_a_moment(&outside); // error[E0502]
///     }
/// });
/// ```
///
/// ```compile_fail,E0499
/// # use biglock::lock::{Monitor, Outside, Guarded};
/// # struct Votes(u32);
/// # impl Guarded for Votes {
/// #     type Digest = u32;
/// #     type Audience = ();
/// #     const AUDIENCES: &[()] = &[()];
/// #     fn digest(&self) -> u32 { self.0 }
/// #     fn check(&self, _: &u32) -> Result<(), String> { Ok(()) }
/// #     fn give_up(&mut self, _: &'static str) {}
/// # }
/// # let monitor = Monitor::new(Votes(0));
/// # let mut outside = Outside::claim("election");
/// monitor.enter(&mut outside, "outer", |votes| {
///     monitor.enter(&mut outside, "inner", |votes| votes.0) // error[E0499]
/// });
/// ```
///
/// A thread claims its permission once, at its start, and passes it on as `&mut`. Nothing prevents
/// code from claiming a second one while the first is lent. This is the one gap in the rule. It is
/// easy to search for, and the model checker finds its consequences (the known bugs K1, K11 and K12
/// use it).
#[derive(Debug)]
pub struct Outside {
    thread: &'static str,
    token: u64,
    lasting: bool,
    /// A permission belongs to one thread.
    not_send: PhantomData<*const ()>,
}

impl Outside {
    /// The permission of the current thread, which gets this name. Call it once per thread, at its
    /// start.
    pub fn claim(thread: &'static str) -> Outside {
        Outside::new(thread, true)
    }

    /// The permission of a user's thread during one call.
    pub(crate) fn caller() -> Outside {
        Outside::new("caller", false)
    }

    /// Another permission of the same thread. The thread holds no lock, because it could not have
    /// lent `self` then. For code that is called with a lent permission and must enter the monitor
    /// of another node.
    pub(crate) fn again(&self) -> Outside {
        Outside::new(self.thread, false)
    }

    fn new(thread: &'static str, lasting: bool) -> Outside {
        // Distinguishes threads of the same name on the activity board. Nothing else depends on it.
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Outside {
            thread,
            token: NEXT.fetch_add(1, Ordering::Relaxed),
            lasting,
            not_send: PhantomData,
        }
    }

    /// The name of the thread.
    pub fn thread(&self) -> &'static str {
        self.thread
    }
}

/// A state that a [`Monitor`] can guard.
pub trait Guarded {
    /// The part of the state that waiting threads observe. The monitor broadcasts exactly when it
    /// has changed.
    type Digest: PartialEq;

    /// The kinds of waiting threads. Each audience waits for one kind of change and has its own
    /// condition variable on the one lock. A thread that wakes without need delays every thread
    /// that wants the lock after it.
    type Audience: Copy + PartialEq + 'static;

    /// All audiences.
    const AUDIENCES: &'static [Self::Audience];

    /// The observable part of the current state.
    fn digest(&self) -> Self::Digest;

    /// Whether this audience can observe the difference between two unequal digests. If so, the
    /// monitor broadcasts to it. Returning `true` without need costs a wake-up; returning `false`
    /// by mistake loses one. The default is `true`.
    fn concerns(_: Self::Audience, _before: &Self::Digest, _now: &Self::Digest) -> bool {
        true
    }

    /// The next time at which the passing of time changes something for this audience. If it moves
    /// closer while a thread sleeps until later, the monitor broadcasts to that thread's audience.
    fn alarm(&self, _: Self::Audience) -> Option<Time> {
        None
    }

    /// Whether the change for which this audience waits is expected within some microseconds. The
    /// thread then looks for it for a moment before it sleeps. The default is `false`.
    fn is_due_soon(&self, _: Self::Audience) -> bool {
        false
    }

    /// Checks the invariants. `before` is the digest from the start of the section. Called whenever
    /// a thread leaves the section or waits in it.
    ///
    /// # Errors
    /// A sentence that names the broken invariant. The section then panics, and the monitor calls
    /// [`give_up`](Guarded::give_up).
    fn check(&self, before: &Self::Digest) -> Result<(), String>;

    /// Called when `section` panicked or broke an invariant. The state may be inconsistent from now
    /// on, and every waiting thread must be released.
    fn give_up(&mut self, section: &'static str);
}

/// The result of a waiting thread's predicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Look<R> {
    /// The condition holds; the wait ends.
    Ready(R),
    /// The condition does not hold. The thread checks it again after the next broadcast, and at
    /// this time at the latest.
    NotBefore(Option<Time>),
}

/// A step of a thread in a critical section, as an [`Observer`] receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// The thread requests the lock. The state is not available: another thread may hold the lock.
    Wants,
    /// The thread has the lock.
    Entered,
    /// The thread releases the lock and sleeps until this has happened.
    Waits(&'static str),
    /// The thread woke up and holds the lock again.
    Woke,
    /// The thread broadcasts, which wakes the thread of this name. Reported once for each sleeping
    /// thread, before the broadcasting thread leaves or sleeps itself.
    Wakes(&'static str),
    /// The thread leaves the section; true if it broadcast.
    Left(bool),
}

/// Observes critical sections, for models and traces. The monitor calls it with the lock held, so
/// it must only take notes.
pub trait Observer<S>: Send + Sync {
    /// `thread` made a `step` in `section`. `state` is the state at that step, or `None` for
    /// [`Step::Wants`] and [`Step::Wakes`].
    fn observe(&self, thread: &'static str, section: &'static str, step: Step, state: Option<&S>);

    /// `thread` handles this input in its current section. Only checked builds call it.
    fn handles(&self, _thread: &'static str, _input: &dyn Any) {}
}

/// One lock, its condition variables, and the state that they guard. [`Monitor::enter`] is the only
/// access to the state.
pub struct Monitor<S: Guarded> {
    guarded: Mutex<Held<S>>,
    /// One condition variable for each audience. They only broadcast.
    changed: Vec<(S::Audience, Condvar)>,
    clock: Clock,
    board: Board,
    observer: Option<Arc<dyn Observer<S>>>,
}

/// The data behind the lock.
struct Held<S: Guarded> {
    state: S,
    /// The threads that sleep and were not woken yet.
    asleep: Vec<Sleeper<S::Audience>>,
}

struct Sleeper<A> {
    audience: A,
    thread: &'static str,
    token: u64,
    /// The time at which the thread wakes without a broadcast.
    until: Time,
}

impl<S: Guarded> Monitor<S> {
    /// A monitor that uses the monotonic clock of the machine.
    pub fn new(state: S) -> Monitor<S> {
        Monitor::with_clock(state, Clock::monotonic())
    }

    /// A monitor that uses this clock.
    pub fn with_clock(state: S, clock: Clock) -> Monitor<S> {
        Monitor {
            guarded: Mutex::new(Held {
                state,
                asleep: Vec::new(),
            }),
            changed: S::AUDIENCES
                .iter()
                .map(|&audience| (audience, Condvar::new()))
                .collect(),
            clock,
            board: Board::new(),
            observer: None,
        }
    }

    /// The same monitor with an observer.
    pub fn observed_by(mut self, observer: Arc<dyn Observer<S>>) -> Monitor<S> {
        self.observer = Some(observer);
        self
    }

    /// Runs one critical section: takes the lock, runs `body`, checks the invariants, broadcasts if
    /// a waiting thread could observe a difference, and releases the lock. `name` completes the
    /// sentence "the thread holds the lock to ...".
    ///
    /// # Panics
    /// If an invariant is broken. The monitor gives up first, and wakes every waiting thread.
    pub fn enter<R>(
        &self,
        outside: &mut Outside,
        name: &'static str,
        body: impl FnOnce(&mut Section<'_, S>) -> R,
    ) -> R {
        let (thread, token) = (outside.thread, outside.token);
        self.board.set(thread, token, Activity::WantsLock(name));
        if let Some(observer) = &self.observer {
            observer.observe(thread, name, Step::Wants, None);
        }
        // Declared first and therefore dropped last: if the section panics on leaving, the result
        // of `body` is dropped without the lock.
        let result;
        let guard = self.guarded.lock();
        self.board.set(thread, token, Activity::Inside(name));
        let mut section = Section {
            now: self.clock.now(),
            before: guard.state.digest(),
            guard,
            monitor: self,
            name,
            thread,
            token,
            in_order: false,
        };
        section.observe(Step::Entered);
        result = body(&mut section);
        let broadcast = section.settle();
        section.observe(Step::Left(broadcast));
        section.in_order = true;
        drop(section);
        if outside.lasting {
            self.board.set(thread, token, Activity::OutsideAfter(name));
        } else {
            self.board.clear(thread, token);
        }
        result
    }

    /// Moves a manual clock forward to `to`, and wakes the threads whose time has come, as a timer
    /// would.
    ///
    /// # Panics
    /// If the clock is the machine's own.
    pub fn tick(&self, outside: &mut Outside, to: Time) {
        assert!(
            self.clock.is_manual(),
            "the machine's own clock cannot be set"
        );
        self.enter(outside, "let time pass", |section| {
            self.clock.set(to);
            for &audience in S::AUDIENCES {
                let due = |s: &Sleeper<_>| s.audience == audience && s.until <= to;
                if section.guard.asleep.iter().any(due) {
                    section.wake(audience);
                }
            }
        });
    }

    /// Wakes every waiting thread without a reason. Each of them must tolerate it: the system may
    /// cause spurious wake-ups too.
    pub fn disturb(&self, outside: &mut Outside) {
        self.enter(outside, "disturb the others", |section| section.wake_all());
    }

    fn condvar(&self, audience: S::Audience) -> &Condvar {
        let mut all = self.changed.iter();
        let (_, condvar) = all
            .find(|(other, _)| *other == audience)
            .expect("AUDIENCES has all");
        condvar
    }

    /// The clock.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// The activity of each thread. Does not take the big lock, so it returns even if a thread
    /// never releases it.
    pub fn threads(&self) -> Vec<ThreadActivity> {
        self.board.read()
    }
}

/// The state while the lock is held. Threads can wait only from here.
pub struct Section<'a, S: Guarded> {
    guard: MutexGuard<'a, Held<S>>,
    monitor: &'a Monitor<S>,
    /// The digest from the time at which the lock was taken.
    before: S::Digest,
    now: Time,
    name: &'static str,
    thread: &'static str,
    token: u64,
    /// Set when the section ends normally. Not set if it is dropped by a panic.
    in_order: bool,
}

impl<S: Guarded> Section<'_, S> {
    /// The time at which the lock was taken, or taken again after a wait.
    pub fn now(&self) -> Time {
        self.now
    }

    /// Tells the observer what this section handles. Does nothing in the shipped build.
    pub(crate) fn handles(&self, input: &dyn Any) {
        if CHECKED && let Some(observer) = &self.monitor.observer {
            observer.handles(self.thread, input);
        }
    }

    /// Releases the lock and sleeps, as one of this `audience`, until `look` returns
    /// [`Look::Ready`]. Calls `look` again after every broadcast to the audience. `what` completes
    /// the sentence "the thread waits for ...".
    ///
    /// Everything that was known before the wait may be outdated after it: `look` receives the
    /// current state and time.
    pub fn wait_until<R>(
        &mut self,
        audience: S::Audience,
        what: &'static str,
        mut look: impl FnMut(&mut S, Time) -> Look<R>,
    ) -> R {
        let monitor = self.monitor;
        let changed = monitor.condvar(audience);
        loop {
            let by = match look(&mut self.guard.state, self.now) {
                Look::Ready(result) => return result,
                Look::NotBefore(by) => by,
            };
            self.settle();
            self.observe(Step::Waits(what));
            monitor
                .board
                .set(self.thread, self.token, Activity::WaitsFor(what));
            let (thread, token) = (self.thread, self.token);
            let until = by.unwrap_or(Time::NEVER);
            let alarm = self.guard.state.alarm(audience).unwrap_or(Time::NEVER);
            assert!(
                !CHECKED || until <= alarm,
                "a thread that waits for {what} until {until:?} would sleep past {alarm:?}"
            );
            self.guard.asleep.push(Sleeper {
                audience,
                thread,
                token,
                until,
            });
            let timeout = monitor.clock.timeout(by);
            match self.guard.state.is_due_soon(audience) {
                true => changed.wait_soon(&mut self.guard, timeout),
                false => changed.wait(&mut self.guard, timeout),
            }
            self.guard.asleep.retain(|sleeper| sleeper.token != token);
            monitor
                .board
                .set(self.thread, self.token, Activity::Inside(self.name));
            self.now = monitor.clock.now();
            self.before = self.guard.state.digest();
            self.observe(Step::Woke);
        }
    }

    /// Checks the invariants. Broadcasts, with the lock held, to each audience that can observe a
    /// difference or would sleep too long.
    fn settle(&mut self) -> bool {
        if let Err(broken) = self.guard.state.check(&self.before) {
            panic!(
                "invariant broken: {broken} (thread {}, which held the lock to {})",
                self.thread, self.name
            );
        }
        let now = self.guard.state.digest();
        let changed = now != self.before;
        let mut broadcast = false;
        for &audience in S::AUDIENCES {
            if changed && S::concerns(audience, &self.before, &now) || self.oversleeps(audience) {
                self.wake(audience);
                broadcast = true;
            }
        }
        broadcast
    }

    fn oversleeps(&self, audience: S::Audience) -> bool {
        if self
            .guard
            .asleep
            .iter()
            .all(|sleeper| sleeper.audience != audience)
        {
            return false;
        }
        let alarm = self.guard.state.alarm(audience).unwrap_or(Time::NEVER);
        let late = |sleeper: &Sleeper<_>| sleeper.audience == audience && sleeper.until > alarm;
        self.guard.asleep.iter().any(late)
    }

    /// Broadcasts to this audience.
    fn wake(&mut self, audience: S::Audience) {
        let (monitor, thread, name) = (self.monitor, self.thread, self.name);
        monitor.condvar(audience).notify_all();
        self.guard.asleep.retain(|sleeper| {
            if sleeper.audience == audience
                && let Some(observer) = &monitor.observer
            {
                observer.observe(thread, name, Step::Wakes(sleeper.thread), None);
            }
            sleeper.audience != audience
        });
    }

    fn wake_all(&mut self) {
        S::AUDIENCES
            .iter()
            .for_each(|&audience| self.wake(audience));
    }

    fn observe(&self, step: Step) {
        if let Some(observer) = &self.monitor.observer {
            observer.observe(self.thread, self.name, step, Some(&self.guard.state));
        }
    }
}

impl<S: Guarded> Deref for Section<'_, S> {
    type Target = S;
    fn deref(&self) -> &S {
        &self.guard.state
    }
}

impl<S: Guarded> DerefMut for Section<'_, S> {
    fn deref_mut(&mut self) -> &mut S {
        &mut self.guard.state
    }
}

impl<S: Guarded> Drop for Section<'_, S> {
    fn drop(&mut self) {
        if !self.in_order {
            self.guard.state.give_up(self.name);
            // Not `wake`: the observer must not be called during a panic.
            self.guard.asleep.clear();
            let changed = self.monitor.changed.iter();
            changed.for_each(|(_, condvar)| condvar.notify_all());
            self.monitor.board.clear(self.thread, self.token);
        }
    }
}
