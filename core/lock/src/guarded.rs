//! What a monitor needs to know about its state, and about the predicates of waiting threads.

use biglock_base::Time;

/// A state that a [`Monitor`](super::Monitor) can guard.
pub trait Guarded {
    /// The part of the state that waiting threads observe. The monitor broadcasts exactly when it
    /// has changed.
    type Digest: PartialEq;

    /// The kinds of waiting threads. Each kind waits for certain changes, and has its own
    /// condition variable on the one lock. A thread that wakes without need delays every thread
    /// that wants the lock after it.
    type Audience: Copy + PartialEq + 'static;

    /// All kinds of waiting threads.
    const AUDIENCES: &'static [Self::Audience];

    /// The observable part of the current state.
    fn digest(&self) -> Self::Digest;

    /// A place for the digest from the end of a section. The next section then begins with that
    /// one, and computes none.
    #[doc(hidden)]
    fn digest_cache(&mut self) -> Option<&mut Option<Self::Digest>> {
        None
    }

    /// Whether such a waiter can observe the difference between two unequal digests. If so, the
    /// monitor broadcasts to its kind. Returning `true` without need costs a wake-up; returning
    /// `false` by mistake loses one. The default is `true`.
    fn concerns(_: Self::Audience, _before: &Self::Digest, _now: &Self::Digest) -> bool {
        true
    }

    /// The next time at which the passing of time changes something for such a waiter. If it moves
    /// closer while a thread sleeps until later, the monitor broadcasts to that thread's kind.
    fn alarm(&self, _: Self::Audience) -> Option<Time> {
        None
    }

    /// Whether the change for which such a thread waits is expected within some microseconds. The
    /// thread then spins for a moment before it sleeps. The default is `false`.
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
pub enum WaitState<R> {
    /// The condition holds; the wait ends.
    Ready(R),
    /// The condition does not hold. The thread checks it again after the next broadcast, and at
    /// this time at the latest.
    NotBefore(Option<Time>),
}

impl WaitState<()> {
    /// Ready if the condition holds. Otherwise the thread checks again at `recheck` at the latest.
    #[inline]
    pub fn ready_if(condition: bool, recheck: Option<Time>) -> WaitState<()> {
        if condition {
            WaitState::Ready(())
        } else {
            WaitState::NotBefore(recheck)
        }
    }
}
