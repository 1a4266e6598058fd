//! The question of a client that misses a reply: which node leads, and do you have my request?
//!
//! It is a transfer of the leadership to node 0, which has no effect and which every release
//! answers: a follower names its leader, and a leader refuses. Its number is that of the request,
//! with the highest bit set. So its answers cannot be confused with those of the request.

use biglock::NodeId;

use super::client_messages::{AnyAsk, ClientRequest, Outcome, Refused};
use super::header::NO_NODE;

const MARK: u64 = 1 << 63;

/// The number of the query about the request with the number `subject`.
pub(crate) fn xid(subject: u64) -> u64 {
    subject | MARK
}

/// The query of this client about its request with the number `subject`.
pub(crate) fn request(client: u64, subject: u64) -> ClientRequest<AnyAsk> {
    let (xid, ask) = (xid(subject), AnyAsk::Transfer(NO_NODE));
    ClientRequest { client, xid, ask }
}

/// If the request with this number is a query, the number of the request that it asks about.
pub(crate) fn subject(xid: u64, ask: &AnyAsk) -> Option<u64> {
    let is_query = xid & MARK != 0 && *ask == AnyAsk::Transfer(NO_NODE);
    is_query.then_some(xid & !MARK)
}

/// The answer of this node to a query, as the current release gives it.
pub(crate) fn answer(from: NodeId, outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Refused(Refused::NotAVoter(NO_NODE)) => Outcome::NotLeader {
            leader: Some((from, None)),
        },
        other => other,
    }
}
