//! Writes and reads the authentication envelope of a datagram. This follows the format in the
//! `codec` documentation, independently of the production encoder.

use biglock_udp::codec::{self, Part, STATUS_DATAGRAM};

use super::process::{CLUSTER, KEY};

// The kinds of envelope: one with a payload, a request for a ticket, and the reply to that request.
pub(super) const PAYLOAD: u8 = 0;
pub(super) const QUESTION: u8 = 1;
pub(super) const ANSWER: u8 = 2;

/// The first byte of every envelope.
const SEALED: u8 = 130;

/// The parts of an authenticated datagram.
pub(super) struct Opened<'a> {
    pub(super) kind: u8,
    /// The sender's ticket, for use in datagrams back to it.
    pub(super) ticket: [u8; 12],
    /// The sequence number.
    pub(super) number: &'a [u8],
    pub(super) content: &'a [u8],
}

fn mac(key: &str, signed: &[u8]) -> [u8; 32] {
    let key = blake3::derive_key("biglock 2026-12-22 keyed hash of datagrams", key.as_bytes());
    blake3::keyed_hash(&key, signed).into()
}

/// Wraps `content` in an envelope from a sender with process ID 9, signed with [`KEY`].
pub(super) fn seal(kind: u8, ticket: &[u8], number: u64, content: &[u8]) -> Vec<u8> {
    let (own, number) = ([0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 1], number.to_be_bytes());
    let signed = [&[SEALED, kind][..], &own, ticket, &number, content].concat();
    [&signed[..], &mac(KEY, &signed)].concat()
}

/// Splits a datagram into its parts, without verifying the MAC. `None` if it has no envelope.
pub(super) fn open(datagram: &[u8]) -> Option<Opened<'_>> {
    datagram.starts_with(&[SEALED]).then(|| Opened {
        kind: datagram[1],
        ticket: datagram[2..14].try_into().expect("a ticket has 12 bytes"),
        number: &datagram[26..34],
        content: &datagram[34..datagram.len() - 32],
    })
}

/// Restores the padding that a handshake gives up to make space for its envelope. Other contents
/// are returned unchanged.
pub(super) fn with_padding(content: &[u8]) -> Vec<u8> {
    let (start, last) = content.split_at(content.len() - 1);
    let padded = [start, &[0; 34 + 32], last].concat();
    let is_handshake = padded.len() == STATUS_DATAGRAM
        && matches!(
            codec::decode_part(&padded, CLUSTER),
            Ok(Some((.., Part::Greeting { .. })))
        );
    if is_handshake { padded } else { content.into() }
}

pub(super) fn is_signed_with(key: &str, datagram: &[u8]) -> bool {
    let parts = datagram.split_last_chunk();
    parts.is_some_and(|(signed, found)| mac(key, signed) == *found)
}
