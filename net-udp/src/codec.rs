//! The wire format. No other module depends on the bytes.
//!
//! A datagram has at most [`MAX_DATAGRAM`] bytes. All numbers have a fixed width and are
//! big-endian.
//!
//! | offset | bytes | what |
//! |---|---|---|
//! | 0 | 1 | [`VERSION`] |
//! | 1 | 8 | the cluster number, which separates clusters that share a network |
//! | 9 | 8 | the id of the sending node; 0 for a client |
//! | 17 | 1 | the kind of datagram, see below |
//! | 18 | | the payload |
//!
//! | kind | name | payload |
//! |---|---|---|
//! | 0 | messages | the receiver's id (8 bytes), then the messages |
//! | 1 | status request | padding up to [`STATUS_DATAGRAM`]; the last byte asks for [`Details`] |
//! | 2 | status report | a [`Report`] |
//! | 3 | client request | a [`ClientRequest`] |
//! | 4 | client reply | a [`ClientReply`] |
//! | 5 to 8 | transfer | a part of a longer message, see [`Part`] |
//! | 16 | status details | the [`Details`] |
//!
//! Each message consists of its length (2 bytes), the sender's term (8 bytes) and the
//! [`Body`](biglock::raft::Body).
//!
//! Payloads are encoded by [`biglock::codec`], in the order of the fields. So a change of these
//! types changes the format. A golden test contains the bytes of every kind. If they change,
//! [`VERSION`] must be incremented. Nodes with different versions cannot communicate.
//!
//! If the nodes share keys, each of these datagrams is the content of a longer one, which begins
//! with 130 in place of [`VERSION`]. It carries a keyed hash, and is accepted once. See
//! [`Keys`](crate::Keys).
//!
//! # Limits for a malicious sender
//! This section is about nodes without keys. With keys, a node decodes only what was sent by a
//! process that has one.
//!
//! A sender cannot make a node allocate an arbitrary amount of memory. A datagram is decoded from
//! the bytes that arrived, and all of them must be used. A claimed length is not trusted: lists,
//! sets and maps reserve nothing in advance and grow with their elements. Strings are reserved at
//! their claimed length, but the sum of all claims in a message is limited to four times its length
//! (and at least 256 bytes). A larger claim is an error before anything is reserved. A malformed
//! datagram also costs the text of serde's error, which is dropped immediately. The tests measure
//! this for every datagram that they generate.
//!
//! A status request with a forged source address makes a node send its answer to that address. The
//! request is as long as the longest answer, so an attacker gains no amplification. A client
//! request is not padded, and its answer may be longer. But an attacker who can send one can also
//! send messages that make it the leader.

mod client_messages;
mod counters;
mod details;
mod pieces;
mod raft_messages;
mod report;

use biglock::NodeId;
use biglock::codec::{Malformed, TooLong, decode_shared, decode_within, encode_into};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

#[doc(hidden)]
pub use crate::compat::codec_names::*;
pub use client_messages::{
    AnyAsk, ClientReply, ClientRequest, MemberInfo, Outcome, Refused, RequestBody,
};
pub use counters::Counters;
pub use details::{
    Details, asks_for_details, decode_details, encode_details, encode_details_request,
};
pub use pieces::{
    Ack, Content, MAX_CONTENT, MAX_LONG, Part, Piece, decode_content, decode_part,
    messages_content, reply_content, request_content,
};
pub(crate) use pieces::{BESIDE_PIECE, MAX_BITS, size_of};
pub use raft_messages::{Frame, Messages, encode_message};
pub(crate) use raft_messages::{is_max_datagram, max_payload};
pub use report::Report;
pub(crate) use report::{add_authentication, decode_authenticated_report};

/// The version of the format. Increment it with every change of the format.
pub const VERSION: u8 = 2;

/// The length of the longest datagram that UDP over IPv4 can carry, in bytes. Every node accepts
/// datagrams up to this length.
pub const MAX_DATAGRAM: usize = 65_507;

/// The length of the longest datagram that no IPv6 network fragments (MTU 1280, including headers),
/// in bytes. If one fragment is lost, the whole datagram is lost. This is the default limit for
/// sending.
pub const SAFE_DATAGRAM: usize = 1200;

/// The length of a status request, and the maximum length of a status report, in bytes.
pub const STATUS_DATAGRAM: usize = SAFE_DATAGRAM;

/// The length of the header, in bytes.
pub const HEADER: usize = 18;

const MESSAGES: u8 = 0;
const STATUS_REQUEST: u8 = 1;
const STATUS_REPORT: u8 = 2;
const CLIENT_REQUEST: u8 = 3;
const CLIENT_REPLY: u8 = 4;

/// The sender id of a client or of a status request.
const NO_NODE: NodeId = NodeId(0);

/// The sender id of a client that can receive replies in pieces.
const LONG_REPLIES: NodeId = NodeId(1);

/// A datagram that a node can receive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request<'a> {
    /// Raft messages.
    Messages(Messages<'a>),
    /// A request for the node's status.
    Status,
    /// A request of a client.
    Client(ClientRequest),
}

/// Why a datagram, or the rest of one, was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Error)]
pub enum Invalid {
    /// The datagram is longer than [`MAX_DATAGRAM`].
    #[error("longer than {MAX_DATAGRAM} bytes")]
    Oversized,
    /// The datagram ends too early. A status request is also truncated if it is shorter than the
    /// longest answer.
    #[error("truncated")]
    Truncated,
    /// There are bytes after the end of the payload.
    #[error("trailing bytes")]
    Trailing,
    /// The payload cannot be decoded.
    #[error("malformed")]
    Malformed,
    /// The datagram has another version of the format.
    #[error("not format version {VERSION}")]
    Version,
    /// The datagram belongs to another cluster.
    #[error("from another cluster")]
    Cluster,
    /// The kind of datagram is unknown, or not meant for this receiver.
    #[error("unexpected kind of datagram")]
    Kind,
    /// The sender's id is 0 or that of the receiver, so it is not another node.
    #[error("invalid sender id")]
    Stranger,
    /// The datagram is addressed to another node.
    #[error("addressed to another node")]
    Misaddressed,
}

impl From<Malformed> for Invalid {
    fn from(why: Malformed) -> Invalid {
        match why {
            Malformed::Truncated => Invalid::Truncated,
            Malformed::Trailing => Invalid::Trailing,
            Malformed::Nonsense => Invalid::Malformed,
        }
    }
}

/// Encodes a status request. Padding makes it as long as the longest answer.
pub fn encode_status_request(buffer: &mut [u8; STATUS_DATAGRAM], cluster: u64) -> &[u8] {
    buffer.fill(0);
    write_header(buffer, cluster, NO_NODE, STATUS_REQUEST);
    buffer
}

/// Whether a datagram that begins like this is a status request.
pub(crate) fn is_status_request(datagram: &[u8]) -> bool {
    datagram.get(HEADER - 1) == Some(&STATUS_REQUEST)
}

/// Encodes a status report.
///
/// # Errors
/// If the report is too long.
pub fn encode_report<'a>(
    buffer: &'a mut [u8; STATUS_DATAGRAM],
    cluster: u64,
    report: &Report,
) -> Result<&'a [u8], TooLong> {
    encode(buffer, cluster, report.status.id, STATUS_REPORT, report)
}

/// Encodes a client request.
///
/// # Errors
/// If the request does not fit into the buffer.
pub fn encode_client_request<'a>(
    buffer: &'a mut [u8],
    cluster: u64,
    request: &ClientRequest<impl Serialize>,
) -> Result<&'a [u8], TooLong> {
    encode(buffer, cluster, NO_NODE, CLIENT_REQUEST, request)
}

/// Marks an encoded client request: the client can receive a long reply in pieces. Release 0.1.0
/// ignores the mark.
pub fn accept_long_reply(request: &mut [u8]) {
    request[9..17].copy_from_slice(&LONG_REPLIES.0.to_be_bytes());
}

/// Whether a client request has the mark of [`accept_long_reply`].
pub fn accepts_long_reply(request: &[u8]) -> bool {
    request.get(9..17) == Some(&LONG_REPLIES.0.to_be_bytes())
}

/// Encodes the reply of a node to a client.
///
/// # Errors
/// If the reply does not fit into the buffer.
pub fn encode_client_reply<'a>(
    buffer: &'a mut [u8],
    cluster: u64,
    from: NodeId,
    reply: &ClientReply,
) -> Result<&'a [u8], TooLong> {
    encode(buffer, cluster, from, CLIENT_REPLY, reply)
}

/// Decodes a datagram that a node of this cluster received.
///
/// # Errors
/// If this is not exactly one request of this version and cluster. Raft messages are validated
/// later, when the iterator returns them.
pub fn decode_request(bytes: &[u8], cluster: u64) -> Result<Request<'_>, Invalid> {
    let (from, kind, payload) = split(bytes, cluster)?;
    match kind {
        MESSAGES => Messages::of(from, payload).map(Request::Messages),
        STATUS_REQUEST if bytes.len() == STATUS_DATAGRAM => Ok(Request::Status),
        STATUS_REQUEST if bytes.len() < STATUS_DATAGRAM => Err(Invalid::Truncated),
        STATUS_REQUEST => Err(Invalid::Trailing),
        CLIENT_REQUEST => decode(payload).map(Request::Client),
        _ => Err(Invalid::Kind),
    }
}

/// Decodes a client request. Returns `None` if the datagram is no client request.
/// [`decode_request`] decodes only those that release 0.1.0 knows.
///
/// # Errors
/// If this is a client request, but not exactly one of this version and cluster.
pub fn decode_client_request(
    bytes: &[u8],
    cluster: u64,
) -> Result<Option<ClientRequest<AnyAsk>>, Invalid> {
    match split(bytes, cluster)? {
        (_, CLIENT_REQUEST, payload) => decode(payload).map(Some),
        _ => Ok(None),
    }
}

/// Decodes the answer to a status request.
///
/// # Errors
/// If this is not exactly one status report of this version and cluster.
pub fn decode_report(bytes: &[u8], cluster: u64) -> Result<Report, Invalid> {
    match split(bytes, cluster)? {
        (_, STATUS_REPORT, payload) => decode(payload),
        _ => Err(Invalid::Kind),
    }
}

/// Decodes a reply that a client received. Also returns the id of the replying node.
///
/// # Errors
/// If this is not exactly one client reply of this version and cluster.
pub fn decode_client_reply(bytes: &[u8], cluster: u64) -> Result<(NodeId, ClientReply), Invalid> {
    match split(bytes, cluster)? {
        (from, CLIENT_REPLY, payload) => Ok((from, decode(payload)?)),
        _ => Err(Invalid::Kind),
    }
}

fn write_header(buffer: &mut [u8], cluster: u64, from: NodeId, kind: u8) {
    buffer[0] = VERSION;
    buffer[1..9].copy_from_slice(&cluster.to_be_bytes());
    buffer[9..17].copy_from_slice(&from.0.to_be_bytes());
    buffer[17] = kind;
}

fn encode<'a>(
    buffer: &'a mut [u8],
    cluster: u64,
    from: NodeId,
    kind: u8,
    payload: &impl Serialize,
) -> Result<&'a [u8], TooLong> {
    if buffer.len() < HEADER {
        return Err(TooLong);
    }
    write_header(buffer, cluster, from, kind);
    let length = encode_into(payload, &mut buffer[HEADER..])?;
    Ok(&buffer[..HEADER + length])
}

/// Validates the header, and returns the sender, the kind and the payload.
fn split(bytes: &[u8], cluster: u64) -> Result<(NodeId, u8, &[u8]), Invalid> {
    if bytes.len() > MAX_DATAGRAM {
        return Err(Invalid::Oversized);
    }
    // The version is a separate byte at the start, because another version may have another header.
    let (&version, rest) = bytes.split_first().ok_or(Invalid::Truncated)?;
    if version != VERSION {
        return Err(Invalid::Version);
    }
    let (its_cluster, rest) = rest.split_first_chunk().ok_or(Invalid::Truncated)?;
    let (from, rest) = rest.split_first_chunk().ok_or(Invalid::Truncated)?;
    let (&kind, payload) = rest.split_first().ok_or(Invalid::Truncated)?;
    if u64::from_be_bytes(*its_cluster) != cluster {
        return Err(Invalid::Cluster);
    }
    Ok((NodeId(u64::from_be_bytes(*from)), kind, payload))
}

/// Decodes one value. The limit for claimed lengths depends on the length of the payload. There are
/// fixed steps because the limit is part of the type.
fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Invalid> {
    let value = match payload.len() {
        0..=256 => decode_within::<T, 256>(payload),
        257..=1024 => decode_within::<T, 1024>(payload),
        1025..=4096 => decode_within::<T, 4096>(payload),
        4097..=16_384 => decode_within::<T, 16_384>(payload),
        _ => decode_within::<T, 65_536>(payload),
    };
    Ok(value?)
}

/// Like `decode`, but all commands in the value share one copy of the payload.
fn decode_together<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Invalid> {
    let payload = Bytes::copy_from_slice(payload);
    let value = match payload.len() {
        0..=256 => decode_shared::<T, 256>(&payload),
        257..=1024 => decode_shared::<T, 1024>(&payload),
        1025..=4096 => decode_shared::<T, 4096>(&payload),
        4097..=16_384 => decode_shared::<T, 16_384>(&payload),
        _ => decode_shared::<T, 65_536>(&payload),
    };
    Ok(value?)
}
