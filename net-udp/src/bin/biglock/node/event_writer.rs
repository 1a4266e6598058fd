//! `--events`: writes log events of the library and storage events to standard output.

use std::io;

use anyhow::Context;
use biglock::NodeId;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context as LayerContext, Layer};
use tracing_subscriber::registry::LookupSpan;

use crate::logging::line_queue::LineQueue;
use crate::node_event::NodeEvent;

/// The log target of the library. `LeadershipLayer` selects the leadership changes by their fields.
const TARGET: &str = "biglock";

/// The queue of the events. A slow reader of standard output does not block the node: it gets
/// [`NodeEvent::Dropped`] in place of the events that did not fit.
#[derive(Clone)]
pub struct EventWriter(LineQueue);

impl EventWriter {
    /// Starts the thread that writes the events of this node.
    pub fn start(NodeId(node): NodeId) -> anyhow::Result<EventWriter> {
        let report = move |events| line(&NodeEvent::Dropped { node, events });
        let queue = LineQueue::start("events", io::stdout(), report);
        Ok(EventWriter(
            queue.context("cannot start a thread for events")?,
        ))
    }

    /// Queues an event for writing.
    pub fn send(&self, event: &NodeEvent) {
        self.0.push(line(event));
    }

    /// A tracing layer that forwards leadership changes.
    pub fn layer<S>(&self) -> impl Layer<S> + use<S>
    where
        S: Subscriber + for<'a> LookupSpan<'a>,
    {
        let library = Targets::new().with_target(TARGET, Level::INFO);
        LeadershipLayer(self.clone()).with_filter(library)
    }

    /// Writes the last event after all others, unless standard output is not read.
    pub fn finish(self, last: &NodeEvent) {
        self.0.finish(line(last));
    }
}

fn line(event: &NodeEvent) -> String {
    serde_json::to_string(event).expect("an event has only numbers and strings") + "\n"
}

/// Converts leadership changes of the library to events.
struct LeadershipLayer(EventWriter);

impl<S: Subscriber> Layer<S> for LeadershipLayer {
    fn on_event(&self, event: &Event<'_>, _: LayerContext<'_, S>) {
        let mut change = Change::default();
        event.record(&mut change);
        if let Change {
            node: Some(node),
            change: Some(change),
            term: Some(term),
            leader,
        } = change
        {
            self.0.send(&NodeEvent::Leadership {
                node,
                change,
                term,
                leader,
            });
        }
    }
}

/// The fields of a leadership change.
#[derive(Default)]
struct Change {
    node: Option<u64>,
    change: Option<u64>,
    term: Option<u64>,
    leader: Option<u64>,
}

impl Visit for Change {
    fn record_u64(&mut self, field: &Field, value: u64) {
        match field.name() {
            "node" => self.node = Some(value),
            "change" => self.change = Some(value),
            "term" => self.term = Some(value),
            "leader" => self.leader = Some(value),
            _ => {}
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn std::fmt::Debug) {}
}
