//! The question of a client that misses a reply: which node leads, and do you have my request?
//!
//! It is a transfer of the leadership to node 0, which has no effect and which every release
//! answers: a follower names its leader, and a leader refuses. Its number is that of the request,
//! with the highest bit set. So its answers cannot be confused with those of the request.

use biglock::NodeId;

use super::client_messages::{AnyAsk, ClientRequest, Outcome, Refused};
use super::header::NO_NODE;

const MARK: u64 = 1 << 63;

/// The number of the query about this request.
pub(crate) fn query_number(xid: u64) -> u64 {
    xid | MARK
}

/// The query about this request.
pub(crate) fn query(client: u64, xid: u64) -> ClientRequest<AnyAsk> {
    let (xid, ask) = (query_number(xid), AnyAsk::Transfer(NO_NODE));
    ClientRequest { client, xid, ask }
}

/// If this is a query, the number of the request that it is about.
pub(crate) fn subject(xid: u64, ask: &AnyAsk) -> Option<u64> {
    (xid & MARK != 0 && *ask == AnyAsk::Transfer(NO_NODE)).then_some(xid & !MARK)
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
