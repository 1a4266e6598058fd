//! Warnings and the log. Both go to standard error, so they never mix with the results. Only
//! a level in `RUST_LOG` turns the warnings of a running node off.

pub mod line_queue;
pub mod stderr;
mod warning_limit;
mod warning_printer;

use std::io::{self, IsTerminal};

use anyhow::Context;
use tracing::Subscriber;
use tracing_subscriber::filter::{EnvFilter, FilterExt, LevelFilter, Targets, filter_fn};
use tracing_subscriber::prelude::*;
use tracing_subscriber::registry::LookupSpan;

use stderr::Stderr;
use warning_limit::WarningLimit;
use warning_printer::WarningPrinter;

/// The events of the libraries that an operator must see.
fn warnings() -> Targets {
    Targets::new()
        .with_target("biglock", LevelFilter::WARN)
        // After a crash, a write that was cut off is normal.
        .with_target("biglock::node::storage::redb", LevelFilter::OFF)
        // This program checks its settings itself.
        .with_target("biglock_udp::transport::config", LevelFilter::OFF)
}

/// Prints only the warnings, each after this prefix.
pub fn only_warnings(prefix: &'static str) -> impl Subscriber + Send + Sync {
    let printer = WarningPrinter { prefix }.with_filter(warnings().and(WarningLimit::new()));
    tracing_subscriber::registry().with(printer)
}

/// Whether a filter has a level for this target, or for all targets.
fn has_level(filter: &str, target: &str) -> bool {
    let mut directives = filter
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty());
    directives.any(|directive| match directive.split_once('=') {
        Some((start, _)) => target.starts_with(start),
        None => directive.parse::<LevelFilter>().is_ok(),
    })
}

/// The log of a node: what `RUST_LOG` selects, and the warnings for which it has no level.
///
/// # Errors
/// If `RUST_LOG` is not a filter.
pub fn of_node() -> anyhow::Result<impl Subscriber + for<'a> LookupSpan<'a> + Send + Sync> {
    let filter = std::env::var("RUST_LOG").unwrap_or_default();
    let layer = if filter.trim().is_empty() {
        WarningPrinter { prefix: "" }
            .with_filter(warnings().and(WarningLimit::new()))
            .boxed()
    } else {
        let selected = EnvFilter::try_new(&filter).with_context(|| {
            format!(
                "RUST_LOG is \"{filter}\", which is not a filter: \
                 write for example RUST_LOG=biglock=debug"
            )
        })?;
        let others = warnings().and(filter_fn(move |event| !has_level(&filter, event.target())));
        tracing_subscriber::fmt::layer()
            .with_writer(|| Stderr)
            .with_ansi(io::stderr().is_terminal())
            .with_filter(selected.or(others).and(WarningLimit::new()))
            .boxed()
    };
    Ok(tracing_subscriber::registry().with(layer))
}
