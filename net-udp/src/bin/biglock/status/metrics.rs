//! The numbers of a node in the text format of Prometheus.

use std::fmt::{Display, Write};
use std::time::Duration;

use biglock::MetricKind;
use biglock_udp::{Details, Report};
use serde_json::Value;

/// Whether the node has answered. The label is its address, because only an answer has its number.
pub fn up(address: &impl Display, has_answered: bool) -> String {
    let (address, value) = (address.to_string(), u8::from(has_answered));
    format!(
        "# HELP biglock_up 1 if the node has answered, otherwise 0.\n\
         # TYPE biglock_up gauge\n\
         biglock_up{{address={address:?}}} {value}\n"
    )
}

/// A page in which each number has the label `node`.
pub fn page(report: &Report, details: &Details) -> anyhow::Result<String> {
    let mut page = Page {
        text: String::new(),
        node: report.status.id.0,
    };
    let is_known = |name: &str| match name {
        // No datagram has this number.
        "biglock_commands_skipped_total" => false,
        // A node of an earlier release does not watch its disk.
        _ => details.disk.is_some() || !name.starts_with("biglock_disk_"),
    };
    for metric in details.metrics.all().filter(|metric| is_known(metric.name)) {
        page.add(metric.name, metric.help, metric.kind, [("", metric.value)]);
    }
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
        page.add("biglock_commit_seconds", help, MetricKind::Gauge, quantiles);
    }
    // By their names in JSON, so that no counter is forgotten.
    if let Value::Object(counters) = serde_json::to_value(report.counters)? {
        for (name, count) in counters {
            let help = format!("The counter `{name}` of the UDP transport.");
            let name = format!("biglock_udp_{name}_total");
            let count = count.as_f64().unwrap_or_default();
            page.add(&name, &help, MetricKind::Counter, [("", count)]);
        }
    }
    Ok(page.text)
}

struct Page {
    text: String,
    node: u64,
}

impl Page {
    /// Adds a metric with a value for each of these further labels.
    fn add<'a>(
        &mut self,
        name: &str,
        help: &str,
        kind: MetricKind,
        values: impl IntoIterator<Item = (&'a str, f64)>,
    ) {
        let mut values = values.into_iter().peekable();
        if values.peek().is_none() {
            return;
        }
        let (text, node) = (&mut self.text, self.node);
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        for (labels, value) in values {
            let _ = writeln!(text, "{name}{{node=\"{node}\"{labels}}} {value}");
        }
    }
}
