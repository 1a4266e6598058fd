//! The question of a client that misses a reply: which node leads, and do you have my request?
//!
//! It is a transfer of the leadership to node 0, which has no effect and which every release
//! answers: a follower names its leader, and a leader refuses. Its number is that of the request,
//! with the highest bit set. So its answers cannot be confused with those of the request.

use biglock::NodeId;

use super::client_messages::{AnyAsk, ClientRequest, Outcome, Refused};
use super::header::NO_NODE;

const MARK: u64 = 1 << 63;

/// The query about the request with this number.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderQuery(pub(crate) u64);

impl LeaderQuery {
    /// The number of the query itself.
    pub(crate) fn xid(self) -> u64 {
        self.0 | MARK
    }

    pub(crate) fn into_request(self, client: u64) -> ClientRequest<AnyAsk> {
        let (xid, ask) = (self.xid(), AnyAsk::Transfer(NO_NODE));
        ClientRequest { client, xid, ask }
    }

    /// The query in a request with this number, if it is one.
    pub(crate) fn from_request(xid: u64, ask: &AnyAsk) -> Option<LeaderQuery> {
        let is_query = xid & MARK != 0 && *ask == AnyAsk::Transfer(NO_NODE);
        is_query.then_some(LeaderQuery(xid & !MARK))
    }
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
