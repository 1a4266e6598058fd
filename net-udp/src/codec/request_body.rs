//! The basic requests of a client.

use biglock::raft::Change;
use biglock::{NodeId, SessionRequest};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The basic requests of a client. Each variant has the same encoding as in
/// [`AnyAsk`](crate::codec::AnyAsk), which also has the other requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestBody {
    /// A client session request (Raft dissertation, chapter 6). Must be sent to the leader.
    Session(SessionRequest),
    /// A linearizable read, which any node can serve. The bytes are passed to the node's
    /// [reader](crate::UdpTransport::with_reader).
    Read(Bytes),
    /// Returns the members of the cluster. Any node can serve this.
    Members,
    /// Changes the membership. Must be sent to the leader.
    Change(Change),
    /// Transfers the leadership to the given node. Must be sent to the leader.
    Transfer(NodeId),
    /// Makes the receiving node take a snapshot.
    Snapshot,
}
