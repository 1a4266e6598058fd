//! Encodes and decodes messages that are too large for one datagram. The *content* of such a
//! message is its whole encoding, before fragmentation or after reassembly.

use std::iter::once;

use biglock::codec::{append, append_sharing, bounded};
use biglock::raft::Body;
use biglock::{Entry, Message, NodeId, Term};
use bytes::{Buf, Bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::client_messages::{AnyAsk, ClientReply, ClientRequest, Outcome};
use super::header::Invalid;
use super::header::kind::{CLIENT_REPLY, CLIENT_REQUEST, MESSAGES};
use crate::joined::Joined;

/// The maximum size of a command, a query or a reply, in bytes.
pub const MAX_LONG: usize = 16 << 20;

/// The maximum size of a fragmented message, in bytes: the largest command plus overhead.
pub const MAX_CONTENT: usize = MAX_LONG + (64 << 10);

/// A message that arrived in fragments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// Raft messages.
    Messages(Vec<Message>),
    /// A request of a client.
    Request(ClientRequest<AnyAsk>),
    /// The reply to a client.
    Reply(ClientReply),
}

/// Encodes Raft messages for sending in fragments.
pub fn messages_content(messages: &[Message]) -> Vec<u8> {
    joined_messages(messages).parts().concat()
}

/// Like `messages_content`, but shares large commands and snapshot chunks instead of copying them.
pub(crate) fn joined_messages(messages: &[Message]) -> Joined {
    let parts = messages.iter().flat_map(|message| {
        let shared = match message.body.inner() {
            Body::AppendEntries { entries, .. } => Entry::large_commands(entries),
            Body::InstallSnapshot { chunk, .. } => vec![chunk.bytes.clone()],
            _ => Vec::new(),
        };
        let length_of = |parts: &[Bytes]| parts.iter().map(Bytes::len).sum::<usize>();
        let mut head = Vec::with_capacity(size_of(message) - length_of(&shared));
        let rest = append_sharing(&mut head, &(0_u32, message.term, &message.body), &shared);
        let length = (head.len() - 4 + length_of(&rest)) as u32;
        head[..4].copy_from_slice(&length.to_be_bytes());
        once(head.into()).chain(rest)
    });
    once(Bytes::from_static(&[MESSAGES])).chain(parts).collect()
}

/// An upper bound on the encoded size of a message, unless it carries a long member list.
pub(crate) fn size_of(message: &Message) -> usize {
    128 + match message.body.inner() {
        Body::AppendEntries { entries, .. } => entries.iter().map(Entry::size).sum(),
        Body::InstallSnapshot { chunk, .. } => {
            let head = chunk.head.as_ref();
            chunk.bytes.len() + head.map_or(0, |head| head.members.size() + 64)
        }
        _ => 0,
    }
}

/// Encodes a request for sending in fragments. `size` is the length of its command or query.
pub fn request_content(request: &ClientRequest<impl Serialize>, size: usize) -> Vec<u8> {
    let mut content = Vec::with_capacity(size + 256);
    append(&mut content, &(CLIENT_REQUEST, request));
    content
}

/// Encodes a reply for sending in fragments.
pub fn reply_content(reply: &ClientReply) -> Vec<u8> {
    let mut content = Vec::with_capacity(reply.outcome.size() as usize + 256);
    append(&mut content, &(CLIENT_REPLY, reply));
    content
}

/// Like `reply_content`, but for the result of a read, which it shares instead of copying.
pub(crate) fn answer_content((client, xid): (u64, u64), answer: Joined) -> Joined {
    let outcome = Outcome::Value(Bytes::new());
    fill(
        reply_content(&ClientReply {
            client,
            xid,
            outcome,
        }),
        answer,
    )
}

/// Splices `bytes` into an encoded value without copying them. The last field of `encoded` must be
/// an empty byte string: this overwrites that field's length prefix, and attaches `bytes` after it.
pub(crate) fn fill(mut encoded: Vec<u8>, bytes: Joined) -> Joined {
    let length = encoded.last_chunk_mut().expect("it ends with a length");
    *length = (bytes.len() as u64).to_be_bytes();
    once(encoded.into())
        .chain(bytes.parts().iter().cloned())
        .collect()
}

/// Reads the client ID and request ID from the first bytes of a fragmented reply. `None` if the
/// bytes are too few, or do not belong to a reply.
pub(crate) fn request_of_reply(beginning: &[u8]) -> Option<(u64, u64)> {
    let mut rest = beginning.strip_prefix(&[CLIENT_REPLY])?;
    Some((rest.try_get_u64().ok()?, rest.try_get_u64().ok()?))
}

/// Decodes a reassembled message from `from` to `to`. Commands share the memory of `content`.
///
/// # Errors
/// If `content` is not a well-formed request, reply or list of Raft messages.
pub fn decode_content(content: Vec<u8>, from: NodeId, to: NodeId) -> Result<Content, Invalid> {
    let mut content = Bytes::from(content);
    match content.try_get_u8().map_err(|_| Invalid::Truncated)? {
        MESSAGES => {
            let mut messages = Vec::new();
            while !content.is_empty() {
                let length = content.try_get_u32().map_err(|_| Invalid::Truncated)? as usize;
                if length > content.len() {
                    return Err(Invalid::Truncated);
                }
                let (term, body): (Term, Body) = decode(&content.split_to(length))?;
                messages.push(Message {
                    from,
                    to,
                    term,
                    body,
                });
            }
            Ok(Content::Messages(messages))
        }
        CLIENT_REQUEST => decode(&content).map(Content::Request),
        CLIENT_REPLY => decode(&content).map(Content::Reply),
        _ => Err(Invalid::Kind),
    }
}

/// Decodes one value of up to 64 MiB. A forged length field cannot allocate more than the payload's
/// size.
fn decode<T: DeserializeOwned>(payload: &Bytes) -> Result<T, Invalid> {
    Ok(bounded::decode_shared(payload, 64 << 20)?)
}

#[cfg(test)]
mod tests {
    use biglock::codec::encode;
    use biglock::raft::{HeartbeatRound, Position};
    use biglock::{Payload, Time};

    use super::*;

    #[test]
    fn sharing_large_commands_changes_no_byte() {
        let large = Bytes::from_iter((0..40_000).map(|at| at as u8));
        let commands = [
            large.clone(),
            large.slice(..9),
            large.slice(1..),
            large.clone(),
        ];
        let (term, time) = (Term(1), Time::ZERO);
        let entries = commands.map(|it| Entry {
            term,
            time,
            payload: Payload::Command(it),
        });
        let body = Body::AppendEntries {
            prev: Position::default(),
            entries: Vec::from(entries).into(),
            commit: 0,
            beat: HeartbeatRound::default(),
        };
        let encoded = encode(&(term, &body));
        let (from, to) = (NodeId(1), NodeId(2));
        let content = joined_messages(&vec![
            Message {
                from,
                to,
                term,
                body
            };
            2
        ]);
        let length = &(encoded.len() as u32).to_be_bytes()[..];
        assert!(content.contiguous() == [&[MESSAGES], length, &encoded, length, &encoded].concat());
        let shared = content
            .parts()
            .iter()
            .filter(|it| it.as_ptr_range().end == large.as_ptr_range().end);
        assert_eq!(shared.count(), 6);
    }
}
