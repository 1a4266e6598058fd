//! Turns panics in the rules into error messages: a failed assertion is a broken property.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;

thread_local! {
    /// Whether panics of this thread are caught, and the location of the last one.
    static LISTENS: Cell<bool> = const { Cell::new(false) };
    static PLACE: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Suppresses the output of panics that [`catch`] handles.
pub(super) fn install_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if !LISTENS.get() {
                return before(info);
            }
            let place = info
                .location()
                .map(|at| format!(" ({}:{})", at.file(), at.line()));
            PLACE.set(place.unwrap_or_default());
        }));
    });
}

/// Runs a step of the rules and turns a panic into an error message.
pub(super) fn catch<R>(step: impl FnOnce() -> Result<R, String>) -> Result<R, String> {
    LISTENS.set(true);
    let result = catch_unwind(AssertUnwindSafe(step));
    LISTENS.set(false);
    result.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(format!("{}{}", text.unwrap_or("a panic"), PLACE.take()))
    })
}
