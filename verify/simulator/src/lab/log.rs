//! Prints the log of the simulated servers.

use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::{self, TestWriter};
use tracing_subscriber::prelude::*;

/// Enables logging if `RUST_LOG` is set, for example to `biglock=debug`. The output lists the
/// servers' events and the test's actions, with virtual timestamps. libtest shows the output only
/// for failed tests, unless you pass `--nocapture`.
///
/// # Panics
/// If `RUST_LOG` is not a list of targets and levels.
pub(super) fn print_log() {
    let Ok(text) = std::env::var("RUST_LOG") else {
        return;
    };
    let filter: Targets = text.parse().unwrap_or_else(|why| {
        panic!("RUST_LOG must be a filter such as biglock=debug, not {text:?}: {why}")
    });
    let lines = fmt::layer().without_time().with_target(false);
    let lines = lines
        .with_writer(TestWriter::with_stderr)
        .with_filter(filter);
    // This fails only if an earlier test in this process has already installed the subscriber.
    let _ = tracing_subscriber::registry().with(lines).try_init();
}
