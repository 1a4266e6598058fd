//! The atomic counters behind the public `Counters` snapshot.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::authentication::Refused;
use crate::codec::{Counters, Invalid};

/// The counters of a running transport. They synchronize no other data, so `Relaxed` ordering is
/// sufficient.
#[derive(Default)]
pub(crate) struct LiveCounters {
    pub(crate) sent: Count,
    pub(crate) not_sent: Count,
    pub(crate) delivered: Count,
    pub(crate) status_requests: Count,
    pub(crate) client_requests: Count,
    pub(crate) receive_errors: Count,
    /// Dropped datagrams, indexed by the reason's discriminant.
    invalid: [Count; Invalid::Misaddressed as usize + 1],
    refused: [Count; Refused::Replayed as usize + 1],
}

#[derive(Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(crate) fn add(&self, many: u64) {
        self.0.fetch_add(many, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl LiveCounters {
    pub(crate) fn invalid(&self, why: Invalid) -> &Count {
        &self.invalid[why as usize]
    }

    pub(crate) fn refused(&self, why: Refused) -> &Count {
        &self.refused[why as usize]
    }

    pub(crate) fn snapshot(&self) -> Counters {
        Counters {
            sent: self.sent.get(),
            not_sent: self.not_sent.get(),
            delivered: self.delivered.get(),
            status_requests: self.status_requests.get(),
            client_requests: self.client_requests.get(),
            receive_errors: self.receive_errors.get(),
            oversized: self.invalid(Invalid::Oversized).get(),
            truncated: self.invalid(Invalid::Truncated).get(),
            trailing: self.invalid(Invalid::Trailing).get(),
            malformed: self.invalid(Invalid::Malformed).get(),
            version: self.invalid(Invalid::Version).get(),
            cluster: self.invalid(Invalid::Cluster).get(),
            kind: self.invalid(Invalid::Kind).get(),
            stranger: self.invalid(Invalid::Stranger).get(),
            misaddressed: self.invalid(Invalid::Misaddressed).get(),
            unauthenticated: self.refused(Refused::Unauthenticated).get(),
            replayed: self.refused(Refused::Replayed).get(),
        }
    }
}
