//! Warns about a future that is dropped before its first poll, because its operation never runs.

use std::collections::BTreeSet;
use std::panic::Location;
use std::sync::{Mutex, PoisonError};

/// The call sites that have been logged.
static LOGGED: Mutex<BTreeSet<&Location<'_>>> = Mutex::new(BTreeSet::new());

/// Part of a future until its first poll. Dropping it logs a warning, once for each call site.
#[doc(hidden)]
#[derive(Debug)]
pub struct Unpolled(&'static Location<'static>);

impl Unpolled {
    /// Remembers the call site.
    #[track_caller]
    pub fn here() -> Unpolled {
        Unpolled(Location::caller())
    }

    /// Records that the operation has started.
    pub fn disarm(self) {
        std::mem::forget(self);
    }
}

impl Drop for Unpolled {
    fn drop(&mut self) {
        let is_new = (LOGGED.lock().unwrap_or_else(PoisonError::into_inner)).insert(self.0);
        if is_new {
            tracing::warn!(
                target: "biglock::wiring",
                "the future from {} was dropped before its first poll, so its operation has not \
                 run. If it should run, await the future, or call `detach` on a client's future",
                self.0
            );
        }
    }
}
