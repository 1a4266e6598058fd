#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

pub mod host;
mod machine;
mod probes;
mod site;
pub mod swarm;
mod system;
mod tasks;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use machine::{Machine, Setup, State};
pub use site::{Datagram, Scenario, Site};
pub use system::{PROCESS_ID, Resources, System};

/// Locks `mutex` even after a failed check, because destructors still use it.
pub fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
