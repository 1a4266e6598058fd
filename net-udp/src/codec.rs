//! The wire format.
//!
//! A datagram has at most [`MAX_DATAGRAM`] bytes. All numbers have a fixed width and are
//! big-endian.
//!
//! | offset | bytes | what |
//! |---|---|---|
//! | 0 | 1 | [`VERSION`] |
//! | 1 | 8 | the cluster number, which separates clusters that share a network |
//! | 9 | 8 | the id of the sending node; 0 for a client, or 1 with [`accept_long_reply`] |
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
//! | 5 to 8 | transfer | a part of a longer message, see [long messages](#long-messages) |
//! | 16 | status details | the [`Details`] |
//! | 17 | probe port | an `Option<u16>`: the [TCP port](crate::UdpConfig::probe_port) of the node |
//!
//! Each message consists of its length (2 bytes), the sender's term (8 bytes) and the
//! [`Body`](biglock::raft::Body).
//!
//! Payloads are encoded by [`biglock::codec`], in the order of the fields. So a change of these
//! types changes the format. A golden test contains the bytes of every kind. If they change,
//! [`VERSION`] must be incremented. Nodes with different versions cannot communicate.
//!
//! # Status
//! The last byte of a status request is 0 for the [`Report`], 1 for the [`Details`], and 2 for the
//! probe port. Release 0.1.0 ignores that byte and answers with its report, so the sender need not
//! wait to learn that a node is older. A release that changes the details gives their request
//! another number. With keys, [`Counters::unauthenticated`] and [`Counters::replayed`] follow the
//! report (8 bytes each).
//!
//! # Changes of the leader
//! A client that misses the reply to request N sends a *query*: a transfer of the leadership to
//! node 0, with the number N + 2^63. The answer is [`Outcome::Busy`] if the node is processing that
//! request, and otherwise [`Outcome::NotLeader`] with the leader, which may be the node itself.
//!
//! If a query or a refused request has the mark of [`accept_long_reply`], and the leader changes
//! within two seconds, the node answers it once more with `NotLeader`. A node that no longer leads
//! also sends that for each request without a reply, with the number of its query.
//!
//! If the first byte of the padding is 1, too, the [`DiskStatus`](biglock::DiskStatus) follows the
//! details. Releases before 0.3.0 ignore that byte, and send the details alone. If the second byte
//! is 1 as well, and a snapshot has found no room, `abandoned_snapshots` and `lacks_room` follow.
//!
//! # The cluster of a client
//! If the upper 24 bits of [`ClientRequest::client`] are `0xb1610c`, bits 32 to 62 of the request's
//! number name the identity of a cluster. A node replaces them in its reply, unless they are 0.
//!
//! # Long messages
//! A message that is longer than a datagram is sent as a *transfer* of fragments. First a
//! *handshake* ([`Part::Greeting`]) finds the longest datagram that reaches the receiver.
//!
//! | kind | name | payload |
//! |---|---|---|
//! | 1 | handshake of 1,200 bytes | number (4 bytes), padding |
//! | 5 | other handshake | number (4), padding up to the length that is tried |
//! | 6 | handshake reply | number (4), length that arrived (4), size of the receive buffer (4) |
//! | 7 | [`Fragment`] | transfer (8), number (4), total (4), size (2), index (4), the bytes |
//! | 8 | [`Ack`] | transfer (8), copy (4), latest (4), next (4), a bit per later fragment |
//!
//! Before each payload, there is the id of the receiving node, or 0 if a client is the receiver or
//! does not know the id (8 bytes), and one reserved byte. A datagram is dropped unless that is 0.
//!
//! Release 0.1.0 decodes the first handshake as a status request, because it ignores the padding
//! and the sender of one, and answers with a status report. So a sender learns that a node does not
//! support fragments, and sends it no fragments.
//!
//! The fragments together are the [`Content`]: the kind of the message (1 byte) and its payload, as
//! in a datagram. Raft messages have no receiver's id before them, and each length has 4 bytes.
//!
//! # Authentication
//! A socket with [`Keys`](crate::Keys) puts each of these datagrams into an envelope. A status
//! request loses as much of its padding as the envelope needs.
//!
//! | offset | bytes | what |
//! |---|---|---|
//! | 0 | 1 | 130, in place of the version of the format |
//! | 1 | 1 | the kind: 0 for a datagram, 1 for a question, 2 for its answer |
//! | 2 | 12 | a ticket of the sender, for datagrams to it |
//! | 14 | 12 | a ticket of the receiver; zeros in a question |
//! | 26 | 8 | the number of this datagram; each socket counts all that it sends |
//! | 34 | | the datagram as without keys; in an answer, the number of the question; or 8 zeros |
//! | | 32 | the BLAKE3 hash of everything before, with the first key of the sender |
//!
//! The receiver accepts the hash of any of its keys. The content is not encrypted.
//!
//! ## Replays
//! A *ticket* is the random number of a socket and the number of a period of one minute. A datagram
//! is accepted only with a ticket that its receiver issued in this period or in the one before, and
//! only if its number did not arrive before. So a datagram from before a restart of the receiver is
//! refused, and the receiver must remember the numbers of two minutes only. Clocks are not
//! compared.
//!
//! Every datagram brings a new ticket for its receiver. A sender without a ticket asks for one, and
//! sends its datagram after the answer. Only the first datagram to a node takes this second round
//! trip: twice in a period, nodes send each other a datagram that only brings a new ticket. An
//! answer is not longer than its question, so a forged source address gains nothing.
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
//! request is not padded, and its answer may be longer. An address that has answered no handshake
//! gets one handshake for each request or query, and no fragment. An attacker who can send a
//! request can also send messages that make it the leader.

mod client_messages;
pub(crate) mod cluster_tag;
mod content;
mod counters;
mod details;
mod fragments;
mod header;
pub(crate) mod kv_questions;
pub(crate) mod leader_query;
mod raft_messages;
mod report;
mod request;

#[doc(hidden)]
pub use crate::compat::names::codec::*;
pub use crate::compat::request_body::RequestBody;
pub use client_messages::*;
pub use content::*;
pub use counters::Counters;
pub use details::*;
pub use fragments::*;
pub use header::{HEADER, Invalid, MAX_DATAGRAM, SAFE_DATAGRAM, STATUS_DATAGRAM, VERSION};
pub(crate) use header::{NO_NODE, cluster_of};
pub use raft_messages::*;
pub use report::*;
pub use request::*;
