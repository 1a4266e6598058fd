//! Runs code outside the current search. A model that generates its cases tries them this way.

use std::sync::{Arc, Mutex};

use biglock::lock::sync;

use super::{exhaust, locked};
use crate::checker;

/// Calls `body` on another operating system thread, which the current search cannot see.
///
/// A model generates its cases in one execution, and reuses them in later ones. If the search saw
/// that work, those executions would begin with different lock operations, which loom forbids.
pub(crate) fn apart<T: Send + 'static>(body: impl FnOnce() -> T + Send + 'static) -> T {
    let thread = std::thread::Builder::new().name("trials".into());
    let ended = thread
        .spawn(body)
        .expect("the system gives a thread")
        .join();
    ended.expect("each trial passes")
}

/// Calls `body` in an execution of its own. A monitor works only under loom, which limits the
/// length of an execution.
pub(crate) fn under_loom<T: Send + 'static>(
    body: impl FnOnce() -> T + Clone + Send + Sync + 'static,
) -> T {
    let result = Arc::new(Mutex::new(None));
    let there = result.clone();
    let body = move || {
        sync::begin_execution();
        sync::set_parking(true);
        checker::stop_exploring();
        *locked(&there) = Some(body());
    };
    exhaust(None, move || checker::on_large_stack(body.clone()));
    locked(&result).take().expect("loom runs one execution")
}
