//! What operators learn about one node: whether it is ready, and its metrics. The `biglock` binary
//! collects the [`Answers`] over the network, and an embedded node in its own process.

pub mod metrics;
pub mod readiness;
pub mod text;

use std::net::SocketAddr;

use crate::codec::{Details, LookupStatus, Report};

/// A node's replies to the status queries.
#[derive(Debug)]
pub struct Answers {
    /// The IP address that has replied.
    pub at: SocketAddr,
    /// The status, and the counters of the transport.
    pub report: Report,
    /// The node's metrics, and the details of its status.
    pub details: Details,
    /// `None` if the node was not asked.
    pub lookups: Option<LookupStatus>,
}

impl Answers {
    /// The fingerprints of the node's keys, if it was asked for them.
    pub fn fingerprints(&self) -> Option<Vec<String>> {
        let keys = &self.lookups.as_ref()?.keys;
        Some(keys.iter().map(ToString::to_string).collect())
    }
}
