//! Remembers which queries clients are watching, and where to send their notices.
//!
//! Nothing here is needed for a correct answer, because clients poll once a second anyway. An entry
//! that has expired or did not fit only delays the client until its next poll.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use biglock::Time;
use bytes::Bytes;

use super::reply_addresses::Origin;
use super::requests::RequestId;
use crate::codec::{AnswerDigest, QueryId};

/// How long a watch or a listener is remembered. Clients renew both every second.
const LIFETIME: Duration = Duration::from_secs(3);

/// How often expired entries are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The limit on the number of watches, and separately on the number of listeners. A client's
/// watches of equal queries count as one.
pub(crate) const MAX_WATCHES: usize = 65_536;

/// The limit on the total size of the distinct queries, in bytes.
pub(crate) const MAX_QUERY_BYTES: usize = 16 << 20;

#[derive(Default)]
pub(crate) struct Watches {
    queries: BTreeMap<Bytes, Watched>,
    /// The recipient of each listener's notices, and when it expires.
    listeners: BTreeMap<u64, (Recipient, Time)>,
    count: usize,
    bytes: usize,
    next_sweep: Time,
    /// Whether a callback for the next [pass](crate::server::watches) exists.
    has_passes: bool,
    overflow: Overflow,
}

struct Watched {
    /// The answer that the listeners have. `None` if they have different ones.
    known: Option<AnswerDigest>,
    /// When the watch of each listener expires.
    listeners: BTreeMap<u64, Time>,
}

/// The request that a listener's notices reply to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Recipient {
    pub(crate) request: RequestId,
    pub(crate) to: Origin,
}

#[derive(Default, PartialEq, Eq)]
enum Overflow {
    #[default]
    Never,
    Unreported,
    Reported,
}

impl Watches {
    /// Stores the address of a listener. Returns whether it is a new one.
    pub(crate) fn listen(&mut self, now: Time, listener: u64, recipient: Recipient) -> bool {
        self.sweep(now);
        if self.listeners.len() >= MAX_WATCHES && !self.listeners.contains_key(&listener) {
            self.on_overflow();
            return false;
        }
        let former = self.listeners.insert(listener, (recipient, now + LIFETIME));
        former.is_none_or(|(former, _)| former != recipient)
    }

    /// Remembers that `listener` has the answer `known` to `query`.
    pub(crate) fn add(&mut self, now: Time, listener: u64, query: &Bytes, known: AnswerDigest) {
        self.sweep(now);
        let (has_capacity, expiry) = (self.count < MAX_WATCHES, now + LIFETIME);
        match self.queries.get_mut(query) {
            Some(watched) if has_capacity || watched.listeners.contains_key(&listener) => {
                // The answer has changed, and no pass has seen that yet. It could change back
                // before the next pass, so neither digest would be right for all listeners.
                watched.known.take_if(|earlier| *earlier != known);
                self.count += usize::from(watched.listeners.insert(listener, expiry).is_none());
            }
            None if has_capacity && self.bytes + query.len() <= MAX_QUERY_BYTES => {
                let (known, listeners) = (Some(known), [(listener, expiry)].into());
                (self.queries).insert(query.clone(), Watched { known, listeners });
                (self.count, self.bytes) = (self.count + 1, self.bytes + query.len());
            }
            _ => self.on_overflow(),
        }
    }

    /// Returns true if the caller must start the passes, because there are watches but no passes.
    pub(crate) fn start_passes(&mut self) -> bool {
        !self.queries.is_empty() && !std::mem::replace(&mut self.has_passes, true)
    }

    /// Returns up to `limit` of the queries that follow `after`, with their known answers. Returns
    /// `None` if the passes must end, because nothing is watched.
    pub(crate) fn queries_after(
        &mut self,
        now: Time,
        after: Option<&Bytes>,
        limit: usize,
    ) -> Option<Vec<(Bytes, Option<AnswerDigest>)>> {
        self.sweep(now);
        self.has_passes = !self.queries.is_empty();
        let rest = (self.queries).range::<Bytes, _>((after.map_or(Unbounded, Excluded), Unbounded));
        let queries = rest.map(|(query, watched)| (query.clone(), watched.known));
        self.has_passes.then(|| queries.take(limit).collect())
    }

    /// Forgets the watches of the `changed` queries, and returns whom to tell about which of them.
    pub(crate) fn take(&mut self, changed: &[(Bytes, QueryId)]) -> Vec<(Recipient, Vec<QueryId>)> {
        let mut notices = BTreeMap::<u64, Vec<QueryId>>::new();
        for (query, id) in changed {
            let Some(watched) = self.queries.remove(query) else {
                continue;
            };
            self.count -= watched.listeners.len();
            self.bytes -= query.len();
            for listener in watched.listeners.into_keys() {
                notices.entry(listener).or_default().push(*id);
            }
        }
        let addressed = |(listener, ids)| Some((self.listeners.get(&listener)?.0, ids));
        notices.into_iter().filter_map(addressed).collect()
    }

    /// Returns true once, after a watch or a listener has first exceeded a limit.
    pub(crate) fn take_warning(&mut self) -> bool {
        let is_due = self.overflow == Overflow::Unreported;
        if is_due {
            self.overflow = Overflow::Reported;
        }
        is_due
    }

    fn on_overflow(&mut self) {
        if self.overflow == Overflow::Never {
            self.overflow = Overflow::Unreported;
        }
    }

    fn sweep(&mut self, now: Time) {
        if now < self.next_sweep {
            return;
        }
        (self.next_sweep, self.count, self.bytes) = (now + SWEEP_INTERVAL, 0, 0);
        self.listeners.retain(|_, (_, expiry)| now < *expiry);
        self.queries.retain(|query, watched| {
            watched.listeners.retain(|_, expiry| now < *expiry);
            let is_watched = !watched.listeners.is_empty();
            self.count += watched.listeners.len();
            self.bytes += if is_watched { query.len() } else { 0 };
            is_watched
        });
    }
}

#[cfg(test)]
mod tests;
