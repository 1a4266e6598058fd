//! The counters while the transport runs.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::authentication::Refused;
use crate::codec::{Counters, Invalid};

/// The counters while the transport runs. No other data depends on their order, so `Relaxed` is
/// sufficient.
#[derive(Default)]
pub(super) struct LiveCounters {
    pub(super) sent: Count,
    pub(super) not_sent: Count,
    pub(super) delivered: Count,
    pub(super) status_requests: Count,
    pub(super) client_requests: Count,
    pub(super) receive_errors: Count,
    oversized: Count,
    truncated: Count,
    trailing: Count,
    malformed: Count,
    version: Count,
    cluster: Count,
    kind: Count,
    stranger: Count,
    misaddressed: Count,
    unauthenticated: Count,
    replayed: Count,
}

#[derive(Default)]
pub(super) struct Count(AtomicU64);

impl Count {
    pub(super) fn add_one(&self) {
        self.add(1);
    }

    pub(super) fn add(&self, many: u64) {
        self.0.fetch_add(many, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl LiveCounters {
    pub(super) fn dropped(&self, why: Invalid) {
        let count = match why {
            Invalid::Oversized => &self.oversized,
            Invalid::Truncated => &self.truncated,
            Invalid::Trailing => &self.trailing,
            Invalid::Malformed => &self.malformed,
            Invalid::Version => &self.version,
            Invalid::Cluster => &self.cluster,
            Invalid::Kind => &self.kind,
            Invalid::Stranger => &self.stranger,
            Invalid::Misaddressed => &self.misaddressed,
        };
        count.add_one();
    }

    /// Messages that no correct node can have sent.
    pub(super) fn contradictory(&self, many: u64) {
        self.malformed.add(many);
    }

    pub(super) fn refused(&self, why: Refused) {
        let count = match why {
            Refused::Unauthenticated => &self.unauthenticated,
            Refused::Replayed => &self.replayed,
        };
        count.add_one();
    }

    pub(super) fn snapshot(&self) -> Counters {
        Counters {
            sent: self.sent.get(),
            not_sent: self.not_sent.get(),
            delivered: self.delivered.get(),
            status_requests: self.status_requests.get(),
            client_requests: self.client_requests.get(),
            receive_errors: self.receive_errors.get(),
            oversized: self.oversized.get(),
            truncated: self.truncated.get(),
            trailing: self.trailing.get(),
            malformed: self.malformed.get(),
            version: self.version.get(),
            cluster: self.cluster.get(),
            kind: self.kind.get(),
            stranger: self.stranger.get(),
            misaddressed: self.misaddressed.get(),
            unauthenticated: self.unauthenticated.get(),
            replayed: self.replayed.get(),
        }
    }
}
