//! The queue of requests that an overloaded receiver has read, but not yet served.
//!
//! Left in the socket, these requests would delay the messages of other nodes until the leader lost
//! its majority. The queue also deduplicates retries, so they take no memory and cause no work.
//!
//! A request that fits into one datagram is dropped if it is too old or the queue is full, and its
//! client retries. A fragmented request is never dropped for these reasons, because its client
//! would have to upload all of it again. A batch is treated like a small request, because it stands
//! for small requests.
//!
//! If a fragmented request would take the backlog above 8 MiB, the node serves it immediately
//! instead. Beyond that limit, large requests can therefore overtake small ones.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::Time;

use crate::codec::ClientRequest;
use crate::codec::cluster_tag::ClusterTag;
use crate::codec::leader_query::{self, Meaning};
use crate::locked_state::reply_addresses::Origin;
use crate::locked_state::requests::RequestId;

/// How many datagrams the receiver may read from the socket per request served from the backlog.
pub(crate) const READ_AHEAD: usize = 16;

/// The memory limit of the backlog, in bytes. Each request counts as its size plus `OVERHEAD`.
const MAX_BYTES: usize = 16 << 20;
const OVERHEAD: usize = 384;

/// A fragmented request is queued only if the whole backlog then stays within this many bytes. This
/// keeps a few large requests from taking the memory that thousands of small ones need.
const MAX_BYTES_FOR_FRAGMENTED: usize = MAX_BYTES / 2;

/// An unfragmented request is dropped after waiting this long. A client's first command takes two
/// requests (one opens its session), and both must finish within the client's default timeout.
const MAX_AGE: Duration = Duration::from_secs(4);

/// A request that has arrived completely.
pub(crate) struct Arrival {
    pub(crate) request: ClientRequest<Meaning>,
    pub(crate) from: Origin,
    pub(crate) long_reply: bool,
    /// The period of the ticket that the request carried. `None` on a node without keys.
    pub(crate) ticket: Option<u32>,
    /// The length of the datagram, or of the reassembled message.
    pub(crate) length: usize,
    /// Whether the request came in fragments, and is not a batch.
    pub(crate) is_fragmented: bool,
}

#[derive(Default)]
pub(crate) struct Backlog {
    /// The requests keyed by queue position, each with the time at which it was first received.
    queue: BTreeMap<u64, (Time, Arrival)>,
    places: BTreeMap<RequestId, u64>,
    next_place: u64,
    bytes: usize,
    calls: usize,
}

impl Arrival {
    /// Whether the request has a cluster tag, which shows that our own [`Client`](crate::Client)
    /// sent it. That client makes one request at a time under each client ID, whereas third-party
    /// clients may make several.
    fn is_tagged(&self) -> bool {
        ClusterTag::read(self.request.client, self.request.xid).is_some()
    }

    /// An ID that is the same for all retries of a request. It masks out the cluster tag in `xid`,
    /// because a new client may learn its cluster's tag between two attempts.
    fn id(&self) -> RequestId {
        let ClientRequest { client, xid, .. } = self.request;
        if self.is_tagged() {
            (client, ClusterTag::UNKNOWN.write(xid))
        } else {
            (client, xid)
        }
    }
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// The number of calls in all queued requests.
    pub(crate) fn calls(&self) -> usize {
        self.calls
    }

    /// Whether `arrival` is a leader query that asks about a fragmented request in this queue.
    pub(crate) fn has_fragmented_subject(&self, arrival: &Arrival) -> bool {
        let (client, xid) = arrival.id();
        let subject = arrival.request.ask.subject(xid);
        let place = subject.and_then(|xid| self.places.get(&(client, xid)));
        place.is_some_and(|place| self.queue[place].1.is_fragmented)
    }

    /// Adds a request if it fits. A retry takes the place of the queued request. A fragmented
    /// request that does not fit is returned, and the caller must serve it at once.
    #[must_use]
    pub(crate) fn push(&mut self, now: Time, arrival: Arrival) -> Option<Arrival> {
        let id @ (client, xid) = arrival.id();
        // A request with a cluster tag comes from this crate's `Client`. Under this client ID, it
        // is no longer waiting for its previous request, so drop that request and any leader query
        // about it. Calls are numbered from 1. Background requests must stay, so they have the
        // number 0, or a high number whose successor is unused.
        if arrival.is_tagged() && xid as u32 > 1 {
            self.remove((client, xid - 1));
            self.remove((client, leader_query::xid(xid - 1)));
        }
        let (place, since) = self.remove(id).unwrap_or((self.next_place, now));
        let bytes = self.bytes + arrival.length + OVERHEAD;
        if arrival.is_fragmented && bytes > MAX_BYTES_FOR_FRAGMENTED {
            return Some(arrival);
        }
        if bytes <= MAX_BYTES {
            self.bytes = bytes;
            self.calls += arrival.request.ask.calls();
            self.next_place += 1;
            self.places.insert(id, place);
            self.queue.insert(place, (since, arrival));
        }
        None
    }

    /// Takes the next request to serve, and drops the expired requests before it.
    pub(crate) fn pop(&mut self, now: Time) -> Option<Arrival> {
        loop {
            let (_, (since, arrival)) = self.queue.pop_first()?;
            self.places.remove(&arrival.id());
            self.release(&arrival);
            if arrival.is_fragmented || now.since(since) <= MAX_AGE {
                return Some(arrival);
            }
        }
    }

    /// Removes a request, and returns its queue position and arrival time.
    fn remove(&mut self, id: RequestId) -> Option<(u64, Time)> {
        let place = self.places.remove(&id)?;
        let (since, arrival) = self.queue.remove(&place)?;
        self.release(&arrival);
        Some((place, since))
    }

    fn release(&mut self, arrival: &Arrival) {
        self.bytes -= arrival.length + OVERHEAD;
        self.calls -= arrival.request.ask.calls();
    }
}

#[cfg(test)]
mod tests;
