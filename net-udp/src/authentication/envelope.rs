//! The envelope of an authenticated datagram: the header before it, and the hash after it.

use std::borrow::Cow;
use std::cell::Cell;
use std::io;

use biglock::node::MIN_PAYLOAD;
use bytes::{Buf, BufMut};

use super::keys::{HASH, Keys};
use super::tickets::{Admission, Header, Kind, Ticket};
use crate::codec::{MAX_DATAGRAM, STATUS_DATAGRAM, is_status_request, max_payload};

/// The first byte of an authenticated datagram. It is no version of the format, so a node without
/// keys drops it.
const SEALED: u8 = 130;

/// The bytes before the content.
const BEFORE: usize = 1 + 1 + 12 + 12 + 8;

/// The bytes of an authenticated datagram besides its content.
pub(crate) const OVERHEAD: usize = BEFORE + HASH;

/// The content of a question, and of a datagram that only brings a ticket. It is as long as that of
/// an answer.
const NOTHING: [u8; 8] = [0; 8];

/// Why a datagram was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// It has no hash, or that of an unknown key, or it was altered.
    Unauthenticated,
    /// It arrived before, or is meant for an earlier run of this process.
    Replayed,
}

thread_local! {
    /// A buffer for the next datagram.
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl Admission {
    /// Sends the ticket that the sender needs, if it needs one. Returns the content of the
    /// datagram, or `None` if it only concerned tickets.
    pub(crate) fn open<'b>(
        &self,
        keys: &Keys,
        header: Header,
        sealed: &'b [u8],
        send: impl FnOnce(&[u8]) -> io::Result<()>,
    ) -> Result<Option<Cow<'b, [u8]>>, Refused> {
        if let Some((answer, number)) = self.answer {
            // A lost answer is like a lost datagram: the sender repeats what matters.
            let _ = seal(keys, answer, &number.to_be_bytes(), send);
        }
        let content = &sealed[BEFORE..sealed.len() - HASH];
        if self.refused {
            return Err(Refused::Replayed);
        }
        if header.kind != Kind::Datagram || content == NOTHING {
            return Ok(None);
        }
        Ok(Some(with_padding(content)))
    }
}

/// How many bytes of a datagram of this length can be used.
pub(crate) fn room(has_keys: bool, length: usize) -> usize {
    length.saturating_sub(if has_keys { OVERHEAD } else { 0 })
}

/// Whether this is a valid limit for datagrams: UDP supports the length, and every message that a
/// node must be able to send fits.
pub(crate) fn is_max_datagram(has_keys: bool, length: usize) -> bool {
    length <= MAX_DATAGRAM && max_payload(room(has_keys, length)) >= MIN_PAYLOAD
}

/// Passes the datagram with its header and its hash to `send`. A question does not contain it.
pub(crate) fn seal<R>(
    keys: &Keys,
    header: Header,
    datagram: &[u8],
    send: impl FnOnce(&[u8]) -> R,
) -> R {
    let content = if header.kind == Kind::Question || datagram.is_empty() {
        [&NOTHING[..], &[]]
    } else {
        without_padding(datagram)
    };
    // A thread that ends may destroy the buffer before a thread-local value that still sends.
    let mut buffer = BUFFER.try_with(Cell::take).unwrap_or_default();
    buffer.clear();
    buffer.extend([SEALED, header.kind as u8]);
    for ticket in [header.from, header.to] {
        buffer.put_u64(ticket.process);
        buffer.put_u32(ticket.period);
    }
    buffer.put_u64(header.number);
    content.iter().for_each(|part| buffer.extend(*part));
    let hash = keys.sign(&buffer);
    buffer.extend(hash);
    let sent = send(&buffer);
    let _ = BUFFER.try_with(|kept| kept.set(buffer));
    sent
}

/// Whether a datagram looks like an authenticated one, whatever its key is.
pub(crate) fn is_sealed(datagram: &[u8]) -> bool {
    datagram.len() >= OVERHEAD && datagram[0] == SEALED
}

/// Checks the hash. Returns the header and what follows it.
pub(crate) fn check<'b>(keys: &Keys, sealed: &'b [u8]) -> Result<(Header, &'b [u8]), Refused> {
    let (signed, hash) = sealed
        .split_last_chunk::<HASH>()
        .filter(|_| is_sealed(sealed))
        .ok_or(Refused::Unauthenticated)?;
    if !keys.verify(signed, *hash) {
        return Err(Refused::Unauthenticated);
    }
    let kind = match signed[1] {
        0 => Kind::Datagram,
        1 => Kind::Question,
        2 => Kind::Answer,
        _ => return Err(Refused::Unauthenticated),
    };
    let mut rest = &signed[2..];
    let mut ticket = || Ticket {
        process: rest.get_u64(),
        period: rest.get_u32(),
    };
    let header = Header {
        kind,
        from: ticket(),
        to: ticket(),
        number: rest.get_u64(),
    };
    Ok((header, rest))
}

/// A status request is as long as the longest datagram that no network fragments. A part of its
/// padding, before the last byte, makes room for the hash.
fn without_padding(datagram: &[u8]) -> [&[u8]; 2] {
    if is_status_request(datagram) && datagram.len() == STATUS_DATAGRAM {
        [
            &datagram[..STATUS_DATAGRAM - OVERHEAD - 1],
            &datagram[STATUS_DATAGRAM - 1..],
        ]
    } else {
        [datagram, &[]]
    }
}

/// Restores the padding of a status request. That needs a copy, because the next datagram of a
/// batch follows this one.
fn with_padding(content: &[u8]) -> Cow<'_, [u8]> {
    if content.len() != STATUS_DATAGRAM - OVERHEAD || !is_status_request(content) {
        return content.into();
    }
    let (start, last) = content.split_at(content.len() - 1);
    [start, &[0; OVERHEAD], last].concat().into()
}
