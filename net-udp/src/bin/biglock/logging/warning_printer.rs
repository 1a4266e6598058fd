//! Prints the library's events to standard error, so that operators see them without `RUST_LOG`.

use std::fmt::Debug;

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

use super::stderr::print_stderr;

/// The log target for warnings that a node is in the wrong cluster, has the wrong data directory,
/// or has lost log entries. These warnings get a pointer to `biglock status`, which explains the
/// fix.
const IDENTITY: &str = "biglock::identity";

/// A layer that prints each event as a sentence, without its target.
pub struct WarningPrinter {
    /// Printed at the start of each line.
    pub prefix: &'static str,
}

impl<S: Subscriber> Layer<S> for WarningPrinter {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut warning = Warning::default();
        event.record(&mut warning);
        let Warning {
            message,
            mut details,
        } = warning;
        let level = *event.metadata().level();
        if level == Level::INFO {
            // The fields of these events only repeat the message for programs.
            details.clear();
        }
        let remedy = match event.metadata().target() {
            IDENTITY => "; see `biglock status`",
            _ => "",
        };
        print_stderr(
            level,
            format_args!("{}{message}{details}{remedy}", self.prefix),
        );
    }
}

/// Collects the message of a tracing event, and its other fields as text.
#[derive(Default)]
struct Warning {
    message: String,
    details: String,
}

impl Visit for Warning {
    fn record_str(&mut self, field: &Field, value: &str) {
        // `format_args!` avoids the quotes that `Debug` would put around a string.
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            // Omit the node ID, because this process runs only one node.
            "node" => {}
            "error" | "name" | "why" => self.details += &format!(": {value:?}"),
            other => self.details += &format!(": {other} {value:?}"),
        }
    }
}
