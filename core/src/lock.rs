//! **When** something may happen: the one big lock, and the only access to it.
//!
//! This module knows nothing about Raft. [`Monitor`] owns the shared state and its condition
//! variables. [`Outside`] is a thread's permission to block, which entering the monitor borrows.
//! [`Clock`] is the source of time. The rules that these types enforce are in [`crate::locking`].

mod brief_wait;
mod clock;
mod monitor;
mod outside;
mod promise;
mod step;
pub mod sync;

pub use brief_wait::spin_wait;
pub use clock::Clock;
pub use monitor::{Guarded, Monitor, Observer, Section, WaitState};
pub use outside::Outside;
pub use promise::{OneshotReceiver, Promise, promise};
pub use step::Step;
#[cfg(feature = "deadlock-detection")]
pub use sync::find_deadlocks;
pub use sync::{Activity, ThreadActivity};

#[doc(hidden)]
pub use crate::compat::names::lock::*;
