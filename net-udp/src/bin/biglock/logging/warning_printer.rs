//! Prints warnings of the library to standard error. An operator must see them also without a log.

use std::fmt::Debug;

use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

use super::stderr::print_stderr;

/// The warnings about the data folders of two nodes that do not fit. The status has the remedy.
const IDENTITY: &str = "biglock::identity";

/// A layer that prints each event as a sentence, without time, level and target.
pub struct WarningPrinter {
    /// The start of each line.
    pub prefix: &'static str,
}

impl<S: Subscriber> Layer<S> for WarningPrinter {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut warning = Warning::default();
        event.record(&mut warning);
        let Warning { message, details } = warning;
        let remedy = match event.metadata().target() {
            IDENTITY => "; see `biglock status`",
            _ => "",
        };
        print_stderr(format_args!("{}{message}{details}{remedy}", self.prefix));
    }
}

/// The parts of a warning.
#[derive(Default)]
struct Warning {
    message: String,
    details: String,
}

impl Visit for Warning {
    fn record_str(&mut self, field: &Field, value: &str) {
        // Without quotes.
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            // There is one node in this process.
            "node" => {}
            "error" | "name" | "why" => self.details += &format!(": {value:?}"),
            other => self.details += &format!(": {other} {value:?}"),
        }
    }
}
