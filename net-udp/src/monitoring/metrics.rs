//! Formats a node's metrics in the Prometheus text format.

use std::fmt::{Display, Write};
use std::time::Duration;

use biglock::MetricKind;

use super::Answers;

/// Formats the `biglock_up` metric. It is labelled with the node's address, because the node ID is
/// unknown if the node does not reply.
pub fn up(address: &impl Display, has_answered: bool) -> String {
    let (address, value) = (address.to_string(), u8::from(has_answered));
    format!(
        "# HELP biglock_up 1 if the node has answered, otherwise 0.\n\
         # TYPE biglock_up gauge\n\
         biglock_up{{address={address:?}}} {value}\n"
    )
}

/// Formats a node's metrics, except for those whose value is not known. Each has the node ID as a
/// label, and also the address, because nodes of several clusters may have the same ID on one
/// machine.
pub fn page(address: &impl Display, answers: &Answers, is_known: fn(&str) -> bool) -> String {
    let (report, details) = (&answers.report, &answers.details);
    let mut page = Page {
        text: String::new(),
        labels: format!(
            "address={:?},node=\"{}\"",
            address.to_string(),
            report.status.id.0
        ),
    };
    for metric in details.metrics.all().filter(|metric| is_known(metric.name)) {
        page.add(metric.name, metric.help, metric.kind, [("", metric.value)]);
    }
    let service = details.status.versions.as_ref().and_then(|it| it.service);
    page.add(
        "biglock_service_version",
        "The version of the typed service that is in force.",
        MetricKind::Gauge,
        service.map(|version| ("", version.into())),
    );
    let followers = &details.status.followers;
    let labels: Vec<String> = followers
        .keys()
        .map(|id| format!(",follower=\"{}\"", id.0))
        .collect();
    let of_each = |number: fn(&biglock::FollowerProgress) -> Option<f64>| {
        let numbers = labels.iter().zip(followers.values());
        numbers.filter_map(move |(label, follower)| Some((label.as_str(), number(follower)?)))
    };
    page.add(
        "biglock_follower_lag",
        "The number of entries that a follower lacks.",
        MetricKind::Gauge,
        of_each(|follower| Some(follower.lag as f64)),
    );
    page.add(
        "biglock_follower_last_contact_seconds",
        "The time since the last reply of a follower.",
        MetricKind::Gauge,
        of_each(|follower| follower.last_contact.as_ref().map(Duration::as_secs_f64)),
    );
    if let Some(latency) = &details.status.commit_latency {
        let quantiles = [
            (",quantile=\"0.5\"", latency.median.as_secs_f64()),
            (",quantile=\"0.99\"", latency.p99.as_secs_f64()),
            (",quantile=\"1\"", latency.longest.as_secs_f64()),
        ];
        let help = "The time from a proposal to its commit, for the latest 512 proposals.";
        // Only a summary may have the label `quantile`. Its `_sum` and `_count` are optional.
        page.add("biglock_commit_seconds", help, "summary", quantiles);
    }
    for (name, count) in report.counters.by_name() {
        let help = format!("The counter `{name}` of the UDP transport.");
        let name = format!("biglock_udp_{name}_total");
        page.add(&name, &help, MetricKind::Counter, [("", count as f64)]);
    }
    page.text
}

struct Page {
    text: String,
    /// The labels that every sample has.
    labels: String,
}

impl Page {
    /// Adds a metric with one sample per `(labels, value)` pair. `labels` is appended to the
    /// common labels, so it must be empty or start with a comma.
    fn add<'a>(
        &mut self,
        name: &str,
        help: &str,
        kind: impl Display,
        values: impl IntoIterator<Item = (&'a str, f64)>,
    ) {
        let mut values = values.into_iter().peekable();
        if values.peek().is_none() {
            return;
        }
        let (text, common) = (&mut self.text, &self.labels);
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        for (labels, value) in values {
            let _ = writeln!(text, "{name}{{{common}{labels}}} {value}");
        }
    }
}
