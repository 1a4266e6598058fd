//! The requests of release 0.1.0. Its enum is closed, so later requests are only in `AnyAsk`.

use biglock::raft::Change;
use biglock::{NodeId, SessionRequest};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The subset of requests that every release can decode. Each variant has the same encoding as in
/// [`AnyAsk`](crate::codec::AnyAsk).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestBody {
    /// A request for the client's session (dissertation, chapter 6). For the leader.
    Session(SessionRequest),
    /// A linearizable read. The node's [reader](crate::UdpTransport::with_reader) interprets the
    /// bytes. For any node.
    Read(Bytes),
    /// Returns the members of the cluster. For any node.
    Members,
    /// Changes the membership. For the leader.
    Change(Change),
    /// Transfers the leadership to this node. For the leader.
    Transfer(NodeId),
    /// Takes a snapshot of the receiving node. For any node.
    Snapshot,
}
