//! Notes, printed with a run's verdict, about unusual build settings or environment variables.

use std::hint::black_box;
use std::panic;

use crate::workers::process::loom_variables;

/// Returns warnings about disabled debug assertions or overflow checks, and about ignored `LOOM_*`
/// variables. This function inspects its own build, so this crate must be compiled with the same
/// profile as the code under test.
pub fn of_this_process() -> Vec<String> {
    let hook = panic::take_hook();
    panic::set_hook(Box::new(|_| ()));
    let overflows = panic::catch_unwind(|| black_box(u8::MAX) + 1).is_err();
    panic::set_hook(hook);
    let settings = [
        (
            cfg!(debug_assertions),
            "debug-assertions",
            "debug assertion",
        ),
        (overflows, "overflow-checks", "overflow"),
    ];
    let off = settings.into_iter().filter(|(is_on, ..)| !is_on);
    let off = off.map(|(_, setting, what)| {
        format!(
            "Not checked: no {what} fails in this build. Set `{setting} = true` in its profile."
        )
    });
    let ignored =
        |name| format!("Note: {name} is ignored, because the environment must not limit a search.");
    off.chain(loom_variables().into_iter().map(ignored))
        .collect()
}
