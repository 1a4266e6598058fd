//! Wraps a datagram in an *envelope*: a header with replay protection before the payload, and an
//! authentication tag after it. A wrapped datagram is called *sealed*.
//!
//! An *encrypted* envelope carries a payload. A *signed* envelope has only a keyed hash (MAC). It
//! carries ticket requests and ticket replies, and nothing else.

use std::cell::Cell;
use std::io;

use biglock::node::MIN_PAYLOAD;
use bytes::{Buf, BufMut};

use super::cipher;
use super::keys::{HASH, KeyRing};
use super::tickets::{Admission, Header, Kind, MARK, Ticket};
use crate::codec::{MAX_DATAGRAM, STATUS_DATAGRAM, is_status_request, max_payload};

/// The first byte of a signed and of an encrypted envelope. Plain datagrams have their format
/// version in this position. No version has these values, so a node without keys drops both.
const SIGNED: u8 = 130;
const ENCRYPTED: u8 = 131;

/// The size of the header: the first byte, the kind, two tickets and a sequence number.
const HEADER_LEN: usize = 1 + 1 + 12 + 12 + 8;

/// The size of the sender's salt, which follows the header of an encrypted envelope.
const SALT_LEN: usize = size_of::<u128>();

/// The offset of the payload in an encrypted envelope.
pub(crate) const PAYLOAD_START: usize = HEADER_LEN + SALT_LEN;

/// The number of bytes that an envelope adds to a datagram. It is the same for both envelopes.
pub(crate) const OVERHEAD: usize = HEADER_LEN + HASH;
const _: () = assert!(PAYLOAD_START + cipher::TAG == OVERHEAD);

/// The filler payload of a datagram that only requests or renews a ticket. It is as large as the
/// payload of a ticket reply, so a request with a forged source address gains no amplification.
const FILLER: [u8; 8] = [0; 8];

/// Why a datagram was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The tag is missing or wrong: the sender has none of our keys, or the datagram was altered.
    Unauthenticated,
    /// The datagram may be a replay: its sequence number is a duplicate or too old, or its ticket
    /// has expired or was issued by another process.
    Replayed,
}

thread_local! {
    /// Reused by `seal`, to avoid an allocation per datagram.
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A received datagram whose envelope is valid.
pub(crate) struct Opened<'a> {
    pub(crate) header: Header,
    pub(crate) payload: &'a [u8],
    /// Set by [`Tickets::admit`](super::Tickets::admit).
    pub(crate) admission: Admission,
}

impl<'a> Opened<'a> {
    /// Returns the payload, or `None` if the datagram only requested or delivered a ticket. If the
    /// peer needs a new ticket from us, this first passes a ticket reply to `send`.
    pub(crate) fn finish(
        &self,
        keys: &KeyRing,
        send: impl FnOnce(&[u8]) -> io::Result<()>,
    ) -> Result<Option<&'a [u8]>, Refused> {
        if let Some((answer, number)) = self.admission.answer {
            // A failed send is like packet loss: the peer will retry, and get another reply.
            let _ = seal(keys, answer, &number.to_be_bytes(), send);
        }
        if self.admission.refused {
            return Err(Refused::Replayed);
        }
        Ok((self.header.kind == Kind::Datagram && self.payload != FILLER).then_some(self.payload))
    }
}

/// The payload size that fits into a datagram of `length` bytes, after any authentication overhead.
pub(crate) fn capacity(has_keys: bool, length: usize) -> usize {
    length.saturating_sub(if has_keys { OVERHEAD } else { 0 })
}

/// Whether `length` is a valid `max_datagram` setting: small enough for UDP, and large enough for
/// every message that a node must be able to send.
pub(crate) fn is_max_datagram(has_keys: bool, length: usize) -> bool {
    length <= MAX_DATAGRAM && max_payload(capacity(has_keys, length)) >= MIN_PAYLOAD
}

/// Wraps `datagram` in an envelope, and passes the result to `send`. If the header is for a ticket
/// request (`Kind::Question`), filler is sent instead of `datagram`.
///
/// **Never seal twice with one header,** because its sequence number is the nonce. A retransmission
/// gets a new header from `Tickets`.
pub(crate) fn seal<R>(
    keys: &KeyRing,
    header: Header,
    datagram: &[u8],
    send: impl FnOnce(&[u8]) -> R,
) -> R {
    let is_filled = header.kind == Kind::Question || datagram.is_empty();
    let payload = if is_filled { &FILLER } else { datagram };
    // Use `try_with`, because the destructor of another thread-local may send a datagram after
    // `BUFFER` has been destroyed.
    let mut buffer = BUFFER.try_with(Cell::take).unwrap_or_default();
    buffer.resize(OVERHEAD + payload.len(), 0);
    buffer[payload_start(&header)..][..payload.len()].copy_from_slice(payload);
    let length = seal_in_place(keys, header, &mut buffer, payload.len());
    let sent = send(&buffer[..length]);
    let _ = BUFFER.try_with(|kept| kept.set(buffer));
    sent
}

/// Like [`seal`], for a payload of `length` bytes that is already at its place in `buffer`. Returns
/// the length of the envelope.
pub(crate) fn seal_in_place(
    keys: &KeyRing,
    header: Header,
    buffer: &mut [u8],
    length: usize,
) -> usize {
    let start = payload_start(&header);
    let end = start + remove_padding(&mut buffer[start..start + length]);
    let (content, mut tag) = buffer.split_at_mut(end);
    write_header(content, &header);
    if let Some(salt) = header.salt {
        let (header_bytes, payload) = content.split_at_mut(start);
        tag.put_slice(&cipher::encrypt(
            keys,
            (&header, salt),
            header_bytes,
            payload,
        ));
    } else {
        tag.put_slice(&keys.sign(content));
    }
    end - start + OVERHEAD
}

fn payload_start(header: &Header) -> usize {
    header.salt.map_or(HEADER_LEN, |_| PAYLOAD_START)
}

/// Whether the datagram has an envelope. Does not verify it.
pub(crate) fn is_sealed(datagram: &[u8]) -> bool {
    datagram.len() >= OVERHEAD && matches!(datagram[0], SIGNED | ENCRYPTED)
}

/// Verifies an envelope, and decrypts it in place. This may overwrite an invalid one.
pub(crate) fn open<'a>(keys: &KeyRing, sealed: &'a mut [u8]) -> Result<Opened<'a>, Refused> {
    let header = read_header(sealed).ok_or(Refused::Unauthenticated)?;
    if let Some(salt) = header.salt {
        let (header_bytes, encrypted) = sealed.split_at_mut(PAYLOAD_START);
        if header.number & MARK == 0
            || !cipher::decrypt(keys, (&header, salt), header_bytes, encrypted)
        {
            return Err(Refused::Unauthenticated);
        }
    } else {
        let parts = sealed.split_last_chunk::<HASH>();
        let is_valid = parts.is_some_and(|(signed, hash)| keys.verify(signed, *hash));
        if !is_valid || header.number & MARK == 0 {
            return Err(Refused::Unauthenticated);
        }
        // A sender that sets the mark encrypts every payload for this socket. So an unencrypted
        // payload was meant for another process.
        if header.kind == Kind::Datagram {
            return Err(Refused::Replayed);
        }
    }
    Ok(Opened {
        header,
        payload: padded_payload(sealed, payload_start(&header)),
        admission: Admission::default(),
    })
}

fn write_header(mut buffer: &mut [u8], header: &Header) {
    let first = header.salt.map_or(SIGNED, |_| ENCRYPTED);
    buffer.put_slice(&[first, header.kind as u8]);
    for ticket in [header.from, header.to] {
        buffer.put_u64(ticket.process);
        buffer.put_u32(ticket.period);
    }
    buffer.put_u64(header.number);
    if let Some(salt) = header.salt {
        buffer.put_u128(salt);
    }
}

/// Decodes a header, which is not yet verified.
fn read_header(sealed: &[u8]) -> Option<Header> {
    let mut rest = Some(sealed).filter(|sealed| is_sealed(sealed))?;
    let first = rest.get_u8();
    let kind = match (first, rest.get_u8()) {
        (_, 0) => Kind::Datagram,
        (SIGNED, 1) => Kind::Question,
        (SIGNED, 2) => Kind::Answer,
        _ => return None,
    };
    let mut ticket = || Ticket {
        process: rest.get_u64(),
        period: rest.get_u32(),
    };
    Some(Header {
        kind,
        from: ticket(),
        to: ticket(),
        number: rest.get_u64(),
        salt: (first == ENCRYPTED).then(|| rest.get_u128()),
    })
}

/// Removes `OVERHEAD` bytes of padding from a status request, to make space for authentication. The
/// request already has the largest size that avoids IP fragmentation, so it must not grow.
///
/// The request keeps its last byte, which selects the kind of reply. Returns the new length, which
/// is the old one for other datagrams.
fn remove_padding(datagram: &mut [u8]) -> usize {
    if datagram.len() != STATUS_DATAGRAM || !is_status_request(datagram) {
        return datagram.len();
    }
    datagram[STATUS_DATAGRAM - OVERHEAD - 1] = datagram[STATUS_DATAGRAM - 1];
    STATUS_DATAGRAM - OVERHEAD
}

/// Returns the payload that begins at `start` in an opened envelope. A status request gets its
/// padding back, and so replaces the whole envelope.
fn padded_payload(opened: &mut [u8], start: usize) -> &[u8] {
    let end = start + opened.len() - OVERHEAD;
    if opened.len() != STATUS_DATAGRAM || !is_status_request(&opened[start..end]) {
        return &opened[start..end];
    }
    opened.copy_within(start..end, 0);
    opened[end - start..].fill(0);
    opened.swap(end - start - 1, STATUS_DATAGRAM - 1);
    opened
}
