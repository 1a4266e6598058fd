//! Panics in the code of a user.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs `code`. The error is the message of its panic, which the panic hook has reported as usual.
pub fn catch_panic<T>(code: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(code)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied());
        text.unwrap_or("no message").into()
    })
}
