//! Sets up logging. Warnings and log lines go to standard error, so they never mix with results. A
//! node prints warnings and changes of leader, members or keys by default, unless `RUST_LOG` sets a
//! level that excludes them.

pub mod line_queue;
pub mod stderr;
mod warning_limit;
mod warning_printer;

use std::io::{self, IsTerminal};

use anyhow::Context;
use tracing::Subscriber;
use tracing_subscriber::filter::{EnvFilter, FilterExt, LevelFilter, Targets, filter_fn};
use tracing_subscriber::layer::Filter;
use tracing_subscriber::prelude::*;
use tracing_subscriber::registry::LookupSpan;

use stderr::Stderr;
use warning_limit::WarningLimit;
use warning_printer::WarningPrinter;

/// A filter for the library warnings that are printed even without `RUST_LOG`.
fn warnings() -> Targets {
    Targets::new()
        .with_target("biglock", LevelFilter::WARN)
        // Hide the transport's configuration warnings, because the binary does its own checks.
        .with_target("biglock_udp::transport::config", LevelFilter::OFF)
}

/// A filter for what a node prints without `RUST_LOG`.
fn node_defaults<S>() -> impl Filter<S> {
    let targets = warnings()
        .with_target("biglock::node", LevelFilter::INFO)
        .with_target("biglock_udp::authentication::keys", LevelFilter::INFO)
        // The line about the lost leader already names this cause.
        .with_target("biglock::node::process_checks", LevelFilter::WARN);
    // Leave out the terms in which no leader is known, because each election begins one.
    targets.and(filter_fn(|event| {
        event.fields().field("change").is_none() || event.fields().field("leader").is_some()
    }))
}

/// Returns a subscriber that prints only warnings, and starts each line with `prefix`.
pub fn only_warnings(prefix: &'static str) -> impl Subscriber + Send + Sync {
    let printer = WarningPrinter { prefix }.with_filter(warnings().and(WarningLimit::new()));
    tracing_subscriber::registry().with(printer)
}

/// Whether the `RUST_LOG` string `filter` sets a level for `target`, or a default level.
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

/// Returns the subscriber for `biglock node`. It logs whatever `RUST_LOG` selects, plus the
/// default events of targets for which `RUST_LOG` sets no level.
///
/// # Errors
/// If `RUST_LOG` is not a valid filter.
pub fn of_node() -> anyhow::Result<impl Subscriber + for<'a> LookupSpan<'a> + Send + Sync> {
    let filter = std::env::var("RUST_LOG").unwrap_or_default();
    let layer = if filter.trim().is_empty() {
        WarningPrinter { prefix: "" }
            .with_filter(node_defaults().and(WarningLimit::new()))
            .boxed()
    } else {
        let selected = EnvFilter::try_new(&filter).with_context(|| {
            format!(
                "RUST_LOG is \"{filter}\", which is not a filter: \
                 write for example RUST_LOG=biglock=debug"
            )
        })?;
        let others =
            node_defaults().and(filter_fn(move |event| !has_level(&filter, event.target())));
        tracing_subscriber::fmt::layer()
            .with_writer(|| Stderr)
            .with_ansi(io::stderr().is_terminal())
            .with_filter(selected.or(others).and(WarningLimit::new()))
            .boxed()
    };
    Ok(tracing_subscriber::registry().with(layer))
}
