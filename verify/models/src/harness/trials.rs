//! Runs code outside the current search. A model that generates its cases tries them this way.

use std::sync::{Arc, Mutex};

use biglock::lock::sync;

use super::{exhaust, locked};
use crate::checker;

/// Calls `body` on another thread, because all executions of a search must begin with the same lock
/// operations.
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
