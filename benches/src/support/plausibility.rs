//! The result tables divide each latency by a lower bound, which is itself measured and can be
//! distorted by noise. This module detects implausible bounds, so that the tables omit the ratio.
//!
//! A table prints an explanation instead of a ratio if the bound exceeds the median latency, or if
//! its `floor` exceeds that of a configuration with more messages.

/// One result row's median latency and its measured lower bound. All times are in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct Bound {
    /// The number of nodes.
    pub nodes: usize,
    /// Whether pre-vote is on, which adds a second round of messages.
    pub pre_vote: bool,
    /// The median election or commit latency.
    pub measured: f64,
    /// The complete lower bound: the time for the messages, plus one disk write for durable nodes.
    pub floor: f64,
    /// The part of the lower bound that is spent on messages, excluding the disk write.
    pub messages: f64,
}

impl Bound {
    /// Returns the reason why this lower bound is implausible, or `None` if it is plausible. A
    /// bound is implausible if it exceeds the measured latency, or if another row has a smaller
    /// bound despite needing at least as many messages. All `rows` must use the same transport and
    /// storage.
    ///
    /// The comparison between rows excludes the disk write, which is the same for every row. The
    /// noise in the write time would hide the small difference between, say, three and five nodes.
    pub fn doubt(&self, rows: &[Bound]) -> Option<&'static str> {
        let undercuts = |other: &Bound| {
            other.nodes >= self.nodes
                && other.pre_vote >= self.pre_vote
                && other.messages < self.messages
        };
        if self.floor > self.measured {
            Some("the floor exceeds the median")
        } else if rows.iter().any(undercuts) {
            Some("the floor exceeds that of a row with more nodes or rounds")
        } else {
            None
        }
    }
}

/// Formats the note that explains why a table row shows no ratio. `doubt` is the reason.
pub fn no_ratio(doubt: &str) -> String {
    format!("    no ratio: {doubt}, so it is not a lower bound")
}
