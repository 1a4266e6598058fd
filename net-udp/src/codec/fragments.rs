//! Messages that are longer than a datagram: their pieces, and the confirmations of the receiver.
//!
//! | kind | name | payload |
//! |---|---|---|
//! | 1 | greeting of 1,200 bytes | number (4 bytes), padding |
//! | 5 | longer greeting | number (4), padding up to the length that is tried |
//! | 6 | greeting reply | number (4), length that arrived (4), size of the receive buffer (4) |
//! | 7 | piece | [`Piece`]: transfer (8), number (4), total (4), size (2), index (4), the bytes |
//! | 8 | receipt | [`Ack`]: transfer (8), copy (4), latest (4), next (4), a bit per later piece |
//!
//! Before each payload, there is the id of the receiving node, or 0 if a client is the receiver or
//! does not know the id (8 bytes), and the length of authentication data at the end of the datagram
//! (1 byte). That length is 0 in this release, which drops other datagrams.
//!
//! Release 0.1.0 decodes the first greeting as a status request, because it ignores the padding and
//! the sender of one, and answers with a status report. So a sender learns that a node does not
//! know transfers, and sends it none of the other kinds.
//!
//! The pieces together are the *content*: the kind of the message (1 byte) and its payload, as in a
//! datagram, but the length before each Raft message has 4 bytes.

use biglock::codec::{TooLong, decode_shared, encode_into};
use biglock::raft::Body;
use biglock::{Message, NodeId, Term};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{
    AnyAsk, CLIENT_REPLY, CLIENT_REQUEST, ClientReply, ClientRequest, HEADER, Invalid, MESSAGES,
    STATUS_DATAGRAM, STATUS_REQUEST, split, write_header,
};

const GREETING: u8 = 5;
const GREETING_REPLY: u8 = 6;
const PIECE: u8 = 7;
const RECEIPT: u8 = 8;

/// The maximum length of a command, a question or an answer, in bytes.
pub const MAX_LONG: usize = 16 << 20;

/// The maximum length of the content of a transfer, in bytes: a command, and what surrounds it.
pub const MAX_CONTENT: usize = MAX_LONG + (64 << 10);

/// The bytes before the payload: the header, the receiver, and the length of authentication data.
const BEFORE: usize = HEADER + 8 + 1;

/// The bytes of a datagram besides those of its piece.
pub(crate) const BESIDE_PIECE: usize = BEFORE + 8 + 4 + 4 + 2 + 4;

/// The shortest piece, except for the last of a transfer. It limits the memory per byte received.
const MIN_PIECE: usize = 256;

/// The number of bytes with bits in a receipt. It covers more pieces than a sender has in flight.
pub(crate) const MAX_BITS: usize = 1024;

/// A part of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece<B> {
    /// The transfer. The upper half identifies the sender's process, the lower half is a number
    /// that increases with each transfer.
    pub transfer: u64,
    /// The number of this datagram in its transfer. A repeated piece has a new number.
    pub number: u32,
    /// The length of the whole content, in bytes.
    pub total: u32,
    /// The length of each piece except the last, in bytes.
    pub size: u16,
    /// The position of this piece, counted from 0.
    pub index: u32,
    /// Its bytes.
    pub bytes: B,
}

impl<B: AsRef<[u8]>> Piece<B> {
    /// Whether the length of the piece is the one that its position requires.
    fn is_consistent(&self) -> bool {
        let (total, size) = (self.total as usize, usize::from(self.size));
        let start = (self.index as usize).saturating_mul(size);
        let whole = size >= MIN_PIECE || (size > 0 && size == total);
        whole && start < total && self.bytes.as_ref().len() == size.min(total - start)
    }
}

/// What the receiver has of a transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ack<B> {
    /// The transfer.
    pub transfer: u64,
    /// Identifies the receiver's copy. It changes if the receiver lost its pieces.
    pub copy: u32,
    /// The highest [`number`](Piece::number) that arrived.
    pub latest: u32,
    /// All pieces before this position have arrived.
    pub next: u32,
    /// One bit per piece from `next` on, beginning with the lowest: whether it has arrived.
    pub bits: B,
}

/// A datagram that belongs to the transfer of a long message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part<'a> {
    /// Asks whether the receiver knows transfers, and whether a datagram of this length arrives.
    Greeting {
        /// The number of the greeting, which is not 0.
        number: u32,
        /// The length of the datagram, in bytes.
        length: u32,
    },
    /// The reply to a greeting.
    GreetingReply {
        /// The number of the greeting.
        number: u32,
        /// The length of the greeting that arrived, in bytes.
        length: u32,
        /// The size of the sender's receive buffer, in bytes.
        buffer: u32,
    },
    /// A part of a message.
    Piece(Piece<&'a [u8]>),
    /// What has arrived.
    Receipt(Ack<&'a [u8]>),
}

impl Part<'_> {
    /// Encodes the datagram from `from` to `to`; each is 0 for a client. A greeting fills the
    /// buffer up to its length.
    ///
    /// # Errors
    /// If it does not fit into the buffer.
    pub fn encode<'b>(
        &self,
        buffer: &'b mut [u8],
        cluster: u64,
        from: NodeId,
        to: NodeId,
    ) -> Result<&'b [u8], TooLong> {
        let kind = match self {
            Part::Greeting { length, .. } if *length as usize == STATUS_DATAGRAM => STATUS_REQUEST,
            Part::Greeting { .. } => GREETING,
            Part::GreetingReply { .. } => GREETING_REPLY,
            Part::Piece(_) => PIECE,
            Part::Receipt(_) => RECEIPT,
        };
        if buffer.len() < HEADER {
            return Err(TooLong);
        }
        write_header(buffer, cluster, from, kind);
        let mut end = HEADER;
        let mut put = |bytes: &[u8]| {
            let room = buffer.get_mut(end..end + bytes.len()).ok_or(TooLong)?;
            room.copy_from_slice(bytes);
            end += bytes.len();
            Ok(())
        };
        put(&to.0.to_be_bytes())?;
        put(&[0])?;
        match self {
            Part::Greeting { number, length } => {
                put(&number.to_be_bytes())?;
                let padded = *length as usize;
                buffer.get_mut(end..padded).ok_or(TooLong)?.fill(0);
                end = padded;
            }
            Part::GreetingReply {
                number,
                length,
                buffer,
            } => {
                for field in [number, length, buffer] {
                    put(&field.to_be_bytes())?;
                }
            }
            Part::Piece(piece) => {
                put(&piece.transfer.to_be_bytes())?;
                put(&piece.number.to_be_bytes())?;
                put(&piece.total.to_be_bytes())?;
                put(&piece.size.to_be_bytes())?;
                put(&piece.index.to_be_bytes())?;
                put(piece.bytes)?;
            }
            Part::Receipt(receipt) => {
                put(&receipt.transfer.to_be_bytes())?;
                for field in [receipt.copy, receipt.latest, receipt.next] {
                    put(&field.to_be_bytes())?;
                }
                put(&receipt.bits[..receipt.bits.len().min(MAX_BITS)])?;
            }
        }
        Ok(&buffer[..end])
    }
}

/// Decodes a datagram that belongs to a transfer, with its sender and its receiver. `None` if it is
/// of another kind. Reserves no memory.
///
/// # Errors
/// If it belongs to a transfer, but is invalid.
pub fn decode_part(
    datagram: &[u8],
    cluster: u64,
) -> Result<Option<(NodeId, NodeId, Part<'_>)>, Invalid> {
    let is_part = match datagram.get(HEADER - 1) {
        Some(&STATUS_REQUEST) => is_greeting(datagram),
        kind => matches!(kind, Some(GREETING..=RECEIPT)),
    };
    if !is_part {
        return Ok(None);
    }
    let (from, kind, payload) = split(datagram, cluster)?;
    let mut fields = Fields(payload);
    let to = NodeId(u64::from_be_bytes(fields.take()?));
    if fields.take()? != [0] {
        return Err(Invalid::Malformed);
    }
    let part = match kind {
        GREETING | STATUS_REQUEST => Part::Greeting {
            number: fields.number()?,
            length: datagram.len() as u32,
        },
        GREETING_REPLY => {
            let (number, length, buffer) = (fields.number()?, fields.number()?, fields.number()?);
            if !fields.0.is_empty() {
                return Err(Invalid::Trailing);
            }
            Part::GreetingReply {
                number,
                length,
                buffer,
            }
        }
        PIECE => {
            let piece = Piece {
                transfer: u64::from_be_bytes(fields.take()?),
                number: fields.number()?,
                total: fields.number()?,
                size: u16::from_be_bytes(fields.take()?),
                index: fields.number()?,
                bytes: fields.0,
            };
            if piece.total as usize > MAX_CONTENT {
                return Err(Invalid::Oversized);
            }
            if !piece.is_consistent() {
                return Err(Invalid::Malformed);
            }
            Part::Piece(piece)
        }
        _ => Part::Receipt(Ack {
            transfer: u64::from_be_bytes(fields.take()?),
            copy: fields.number()?,
            latest: fields.number()?,
            next: fields.number()?,
            bits: Some(fields.0)
                .filter(|bits| bits.len() <= MAX_BITS)
                .ok_or(Invalid::Trailing)?,
        }),
    };
    Ok(Some((from, to, part)))
}

/// Whether a status request is a greeting. Otherwise its padding consists of zeros.
fn is_greeting(request: &[u8]) -> bool {
    let number = request.get(BEFORE..BEFORE + 4);
    request.len() == STATUS_DATAGRAM && number.is_some_and(|number| number != [0; 4])
}

/// The rest of a payload.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], Invalid> {
        let (field, rest) = self.0.split_first_chunk().ok_or(Invalid::Truncated)?;
        self.0 = rest;
        Ok(*field)
    }

    fn number(&mut self) -> Result<u32, Invalid> {
        self.take().map(u32::from_be_bytes)
    }
}

/// A message that arrived in pieces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// Raft messages.
    Messages(Vec<Message>),
    /// A request of a client.
    Request(ClientRequest<AnyAsk>),
    /// The reply to a client.
    Reply(ClientReply),
}

/// Encodes Raft messages as the content of a transfer.
pub fn messages_content(messages: &[Message]) -> Vec<u8> {
    let mut content = vec![MESSAGES];
    for message in messages {
        let start = content.len();
        content.extend([0; 4]);
        append(
            &mut content,
            &(message.term, &message.body),
            size_of(message),
        );
        let length = (content.len() - start - 4) as u32;
        content[start..start + 4].copy_from_slice(&length.to_be_bytes());
    }
    content
}

/// The maximum encoded length of a message, except for a long list of members.
pub(crate) fn size_of(message: &Message) -> usize {
    128 + match message.body.request() {
        Body::AppendEntries { entries, .. } => entries.iter().map(biglock::Entry::size).sum(),
        Body::InstallSnapshot { chunk, .. } => {
            let head = chunk.head.as_ref();
            chunk.bytes.len() + head.map_or(0, |head| head.members.size() + 64)
        }
        _ => 0,
    }
}

/// Encodes a request as the content of a transfer. `size` is the length of its command or question.
pub fn request_content(request: &ClientRequest<impl Serialize>, size: usize) -> Vec<u8> {
    let mut content = vec![CLIENT_REQUEST];
    append(&mut content, request, size + 256);
    content
}

/// Encodes a reply as the content of a transfer.
pub fn reply_content(reply: &ClientReply) -> Vec<u8> {
    let mut content = vec![CLIENT_REPLY];
    append(&mut content, reply, reply.outcome.size() as usize + 256);
    content
}

/// Appends the encoded value. Its length is about `size`.
fn append(content: &mut Vec<u8>, value: &impl Serialize, mut size: usize) {
    let start = content.len();
    loop {
        content.resize(start + size, 0);
        if let Ok(length) = encode_into(value, &mut content[start..]) {
            return content.truncate(start + length);
        }
        size *= 2;
    }
}

/// Decodes the content of a transfer from `from` to `to`. Commands share its memory.
///
/// # Errors
/// If it is not exactly one message, or a list of Raft messages.
pub fn decode_content(content: Vec<u8>, from: NodeId, to: NodeId) -> Result<Content, Invalid> {
    let mut content = Bytes::from(content);
    if content.is_empty() {
        return Err(Invalid::Truncated);
    }
    let kind = content.split_to(1)[0];
    match kind {
        MESSAGES => {
            let mut messages = Vec::new();
            while !content.is_empty() {
                let length = content.first_chunk().ok_or(Invalid::Truncated)?;
                let end = (u32::from_be_bytes(*length) as usize).saturating_add(4);
                if end > content.len() {
                    return Err(Invalid::Truncated);
                }
                let (term, body): (Term, Body) = decode(&content.split_to(end).slice(4..))?;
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

/// Decodes one value. The steps limit the memory that it can claim.
fn decode<T: DeserializeOwned>(payload: &Bytes) -> Result<T, Invalid> {
    let value = match payload.len() {
        0..=0xffff => decode_shared::<T, 0x4_0000>(payload),
        0x1_0000..=0xf_ffff => decode_shared::<T, 0x40_0000>(payload),
        _ => decode_shared::<T, 0x400_0000>(payload),
    };
    Ok(value?)
}
