//! **When** something may happen: the one big lock, and the only access to it.
//!
//! This package knows nothing about Raft. [`Monitor`] owns the shared state and its condition
//! variables, and [`Guarded`] is what it needs to know about that state. [`Outside`] is a thread's
//! permission to block, which entering the monitor borrows. [`Clock`] is the source of time. The
//! rules that these types enforce are in `biglock::locking`.

#![forbid(unsafe_code)]

mod clock;
mod compat;
mod debug;
mod guarded;
mod monitor;
mod observer;
mod oneshot;
mod outside;
mod panics;
mod spin;
#[doc(hidden)]
pub mod sync;

pub use clock::Clock;
pub use guarded::{Guarded, WaitState};
pub use monitor::{Monitor, Section};
pub use observer::{Activity, ThreadActivity};
pub use oneshot::{OneshotReceiver, Promise, promise};
pub use outside::Outside;
#[cfg(feature = "deadlock-detection")]
#[doc(inline)]
pub use sync::find_deadlocks;

// For the checker and for the UDP transport.
#[doc(hidden)]
pub use {
    observer::{Observer, Step},
    panics::catch_panic,
    spin::spin_wait,
};

#[doc(hidden)]
pub use compat::*;
