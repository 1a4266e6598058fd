//! Ctrl-C and Ctrl-Break on Windows, which has no other signals.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use signal_hook::consts::{SIGBREAK, SIGINT};
use signal_hook::flag::register_usize;

/// The only handled signal that does not stop the program.
pub const INSPECT: i32 = SIGBREAK;

/// On Windows, signal-hook only sets a value, so that is polled.
const POLL: Duration = Duration::from_millis(100);

/// Installs the handlers, and returns the signals as they arrive.
pub fn handle() -> io::Result<impl Iterator<Item = i32> + Send> {
    let latest = Arc::new(AtomicUsize::new(0));
    for number in [SIGINT, INSPECT] {
        register_usize(number, latest.clone(), number as usize)?;
    }
    let polls = crossbeam_channel::tick(POLL).into_iter();
    let numbers = polls.map(move |_| latest.swap(0, SeqCst) as i32);
    Ok(numbers.filter(|number| *number != 0))
}

/// The output of `cargo test` shows this in place of the tests in `tests/program`.
#[test]
#[ignore = "needs a Unix: the tests in net-udp/tests/program send signals"]
fn the_program_as_a_user_runs_it() {
    unreachable!("these tests are not compiled on Windows");
}
