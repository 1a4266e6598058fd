//! Turns panics into messages: in a check, a failed assertion is a broken invariant.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;

thread_local! {
    /// Whether a panic of this thread prints nothing, and the place of the last such one.
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
    static PLACE: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Sets whether a panic of this thread only records its [place](take_place), and prints nothing.
pub fn set_quiet(is_quiet: bool) {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| match info.location() {
            Some(at) if IS_QUIET.get() => PLACE.set(format!(" ({}:{})", at.file(), at.line())),
            _ => before(info),
        }));
    });
    IS_QUIET.set(is_quiet);
}

/// Takes the place of the last quiet panic of this thread, as the end of a message.
pub fn take_place() -> String {
    PLACE.take()
}

/// The message of a panic.
pub fn message(payload: &dyn Any) -> &str {
    let text = payload.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
    text.unwrap_or("it panicked")
}

/// Runs `body`.
///
/// # Errors
/// The message of its panic, with the place if that was not printed.
pub fn catch<T>(body: impl FnOnce() -> T) -> Result<T, String> {
    let result = catch_unwind(AssertUnwindSafe(body));
    result.map_err(|panic| format!("{}{}", message(&*panic), take_place()))
}
