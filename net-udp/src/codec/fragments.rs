//! The datagrams that carry out a *transfer*, which is the sending of one fragmented message:
//! handshakes, fragments and acks.

use biglock::NodeId;
use biglock::codec::{TooLong, encode_into};
use bytes::{Buf, TryGetError};
use serde::Serialize;
use smallvec::SmallVec;

use super::content::MAX_CONTENT;
use super::header::kind::{ACK, FRAGMENT, HANDSHAKE, HANDSHAKE_REPLY, STATUS_REQUEST};
use super::header::{HEADER, Invalid, STATUS_DATAGRAM, encode, split};

/// The size of the prefix before the payload: the header, the receiver's ID and a reserved byte.
const PREFIX_LEN: usize = HEADER + 8 + 1;

/// The required value of the reserved byte.
const RESERVED: u8 = 0;

/// The total size of the headers in a fragment's datagram.
pub(crate) const FRAGMENT_OVERHEAD: usize = PREFIX_LEN + 8 + 4 + 4 + 2 + 4;

/// The minimum size of every fragment but the last. Tiny fragments would let a sender consume much
/// bookkeeping memory at the receiver with little data.
const MIN_FRAGMENT: usize = 256;

/// The maximum size of an ack's bitmap, in bytes. That covers more fragments than a sender ever has
/// in flight.
pub(crate) const MAX_BITS: usize = 1024;

/// One fragment of a large message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fragment<B> {
    /// The ID of the transfer. The upper half identifies the sender's process, and the lower half
    /// increases with each transfer.
    pub transfer: u64,
    /// The sequence number of this datagram in its transfer. A retransmission gets a new one.
    pub number: u32,
    /// The length of the whole content, in bytes.
    pub total: u32,
    /// The length of each fragment except the last, in bytes.
    pub size: u16,
    /// The position of this fragment, counted from 0.
    pub index: u32,
    /// Its bytes.
    pub bytes: B,
}

impl<B: AsRef<[u8]>> Fragment<B> {
    /// Whether the fragment's length agrees with its `index`, `size` and `total` fields.
    fn is_consistent(&self) -> bool {
        let (total, size) = (self.total as usize, usize::from(self.size));
        let start = (self.index as usize).saturating_mul(size);
        let whole = size >= MIN_FRAGMENT || (size > 0 && size == total);
        whole && start < total && self.bytes.as_ref().len() == size.min(total - start)
    }
}

/// A selective acknowledgement: which fragments of a transfer the receiver has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ack<B> {
    /// The ID of the transfer.
    pub transfer: u64,
    /// The generation number of the receiver's reassembly buffer. If it changes, the receiver has
    /// lost its fragments, and the sender must start over.
    pub copy: u32,
    /// The highest [`number`](Fragment::number) that arrived.
    pub latest: u32,
    /// All fragments before this position have arrived.
    pub next: u32,
    /// One bit per fragment, starting with `next` in the lowest bit. It is set if the fragment has
    /// arrived.
    pub bits: B,
}

/// A datagram of the protocol for [fragmented messages](super#long-messages).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part<'a> {
    /// A handshake: asks whether the receiver supports fragments, and whether a datagram of this
    /// length arrives.
    Greeting {
        /// A nonzero number, which the reply echoes.
        number: u32,
        /// The length of the datagram, in bytes.
        length: u32,
    },
    /// The reply to a handshake.
    GreetingReply {
        /// The number of the handshake.
        number: u32,
        /// The length of the handshake that arrived, in bytes.
        length: u32,
        /// The size of the replying socket's receive buffer, in bytes.
        buffer: u32,
    },
    /// A fragment.
    Piece(Fragment<&'a [u8]>),
    /// An acknowledgement.
    Receipt(Ack<&'a [u8]>),
}

impl Part<'_> {
    /// Encodes this part as a datagram. `from` and `to` are node IDs, or 0 for a client. A
    /// handshake is padded with zeros to its `length`.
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
        let (before, room) = buffer.split_at_mut_checked(PREFIX_LEN).ok_or(TooLong)?;
        let (kind, length) = match self {
            Part::Greeting { number, length } => {
                let length = *length as usize;
                let padded = room.get_mut(..length.saturating_sub(PREFIX_LEN));
                let padded = padded.ok_or(TooLong)?;
                padded.fill(0);
                encode_into(number, padded)?;
                match length {
                    STATUS_DATAGRAM => (STATUS_REQUEST, padded.len()),
                    _ => (HANDSHAKE, padded.len()),
                }
            }
            Part::GreetingReply {
                number,
                length,
                buffer,
            } => (HANDSHAKE_REPLY, put(room, (number, length, buffer), &[])?),
            Part::Piece(fragment) => {
                let fields = (
                    fragment.transfer,
                    fragment.number,
                    fragment.total,
                    fragment.size,
                    fragment.index,
                );
                (FRAGMENT, put(room, fields, fragment.bytes)?)
            }
            Part::Receipt(ack) => {
                let fields = (ack.transfer, ack.copy, ack.latest, ack.next);
                let bits = &ack.bits[..ack.bits.len().min(MAX_BITS)];
                (ACK, put(room, fields, bits)?)
            }
        };
        encode(before, cluster, from, kind, &(to.0, RESERVED))?;
        Ok(&buffer[..PREFIX_LEN + length])
    }

    /// The reply to a handshake, from a socket with a receive buffer of this size.
    pub(crate) fn handshake_reply(number: u32, length: u32, buffer: usize) -> Part<'static> {
        let buffer = u32::try_from(buffer).unwrap_or(u32::MAX);
        Part::GreetingReply {
            number,
            length,
            buffer,
        }
    }
}

/// Writes `numbers` followed by `bytes`, and returns the total size.
fn put(room: &mut [u8], numbers: impl Serialize, bytes: &[u8]) -> Result<usize, TooLong> {
    let start = encode_into(&numbers, room)?;
    let rest = room.get_mut(start..start + bytes.len()).ok_or(TooLong)?;
    rest.copy_from_slice(bytes);
    Ok(start + bytes.len())
}

/// Decodes a handshake, handshake reply, fragment or ack without allocating, and returns
/// `(sender, receiver, part)`. Returns `None` for any other kind of datagram.
///
/// # Errors
/// If the datagram is of one of these kinds, but invalid.
pub fn decode_part(
    datagram: &[u8],
    cluster: u64,
) -> Result<Option<(NodeId, NodeId, Part<'_>)>, Invalid> {
    let is_part = match datagram.get(HEADER - 1) {
        Some(&STATUS_REQUEST) => is_handshake(datagram),
        kind => matches!(kind, Some(HANDSHAKE..=ACK)),
    };
    if !is_part {
        return Ok(None);
    }
    let (from, kind, mut rest) = split(datagram, cluster)?;
    let truncated = |_| Invalid::Truncated;
    let to = NodeId(rest.try_get_u64().map_err(truncated)?);
    if rest.try_get_u8().map_err(truncated)? != RESERVED {
        return Err(Invalid::Malformed);
    }
    let part = read_part(kind, datagram.len(), &mut rest).map_err(truncated)?;
    match &part {
        Part::GreetingReply { .. } if !rest.is_empty() => Err(Invalid::Trailing),
        Part::Piece(fragment) if fragment.total as usize > MAX_CONTENT => Err(Invalid::Oversized),
        Part::Piece(fragment) if !fragment.is_consistent() => Err(Invalid::Malformed),
        Part::Receipt(ack) if ack.bits.len() > MAX_BITS => Err(Invalid::Trailing),
        _ => Ok(Some((from, to, part))),
    }
}

/// Returns a *run*: the fragment `first`, and those that directly continue it at the start of
/// `datagrams`, from which it removes them.
pub(crate) fn decode_run<'a>(
    (from, to, first): (NodeId, NodeId, Fragment<&'a [u8]>),
    datagrams: &mut &[&'a [u8]],
    cluster: u64,
) -> SmallVec<Fragment<&'a [u8]>, 1> {
    let expected = (from, to, first.transfer, first.total, first.size);
    let (indexes, mut run) = (
        first.index + 1..,
        SmallVec::with_capacity(1 + datagrams.len()),
    );
    run.push(first);
    for (index, datagram) in indexes.zip(*datagrams) {
        match decode_part(datagram, cluster) {
            Ok(Some((from, to, Part::Piece(it))))
                if (from, to, it.transfer, it.total, it.size) == expected && it.index == index =>
            {
                run.push(it)
            }
            _ => break,
        }
    }
    *datagrams = &datagrams[run.len() - 1..];
    run
}

/// Reads the payload of a datagram of this kind and length.
fn read_part<'a>(kind: u8, length: usize, rest: &mut &'a [u8]) -> Result<Part<'a>, TryGetError> {
    Ok(match kind {
        HANDSHAKE | STATUS_REQUEST => Part::Greeting {
            number: rest.try_get_u32()?,
            length: length as u32,
        },
        HANDSHAKE_REPLY => Part::GreetingReply {
            number: rest.try_get_u32()?,
            length: rest.try_get_u32()?,
            buffer: rest.try_get_u32()?,
        },
        FRAGMENT => Part::Piece(Fragment {
            transfer: rest.try_get_u64()?,
            number: rest.try_get_u32()?,
            total: rest.try_get_u32()?,
            size: rest.try_get_u16()?,
            index: rest.try_get_u32()?,
            bytes: rest,
        }),
        _ => Part::Receipt(Ack {
            transfer: rest.try_get_u64()?,
            copy: rest.try_get_u32()?,
            latest: rest.try_get_u32()?,
            next: rest.try_get_u32()?,
            bits: rest,
        }),
    })
}

/// Whether a datagram whose header says "status request" is really a fragmentation handshake. A
/// handshake has a nonzero number where a real status request has zero padding.
fn is_handshake(request: &[u8]) -> bool {
    let number = request.get(PREFIX_LEN..PREFIX_LEN + 4);
    request.len() == STATUS_DATAGRAM && number.is_some_and(|number| number != [0; 4])
}
