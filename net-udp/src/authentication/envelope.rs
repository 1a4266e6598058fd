//! Authenticated datagrams: each carries a keyed hash, and is accepted once.
//!
//! A socket with [`Keys`] surrounds every datagram:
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
//! # Replays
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

mod keys;
mod peers;

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::Clock;

use crate::codec::{HEADER, STATUS_DATAGRAM, is_status_request};
pub use keys::{KeyError, Keys};
pub(crate) use peers::Peers;
use peers::{Header, Kind, Taken, Ticket};

/// The first byte of an authenticated datagram. It is no version of the format, so a node without
/// keys drops it.
const SEALED: u8 = 130;

/// The bytes before the content.
const BEFORE: usize = 1 + 1 + 12 + 12 + 8;

/// The length of the hash, in bytes.
const HASH: usize = 32;

/// The bytes of an authenticated datagram besides its content.
pub(crate) const OVERHEAD: usize = BEFORE + HASH;

/// The content of a question, and of a datagram that only brings a ticket. It is as long as that of
/// an answer.
const NOTHING: [u8; 8] = [0; 8];

/// The time after which nodes send each other a new ticket.
pub(crate) const RENEW: Duration = Duration::from_secs(peers::PERIOD.as_secs() / 2);

/// Why a datagram was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// It has no hash, or that of an unknown key, or it was altered.
    Unauthenticated,
    /// It arrived before, or is meant for an earlier run of this process.
    Replayed,
}

/// Authenticates what the socket of a single thread sends and receives. A transport calls the
/// same functions, but has its [`Peers`] under its lock.
pub(crate) struct Authenticator {
    keys: Keys,
    clock: Clock,
    peers: Peers,
}

thread_local! {
    /// A buffer for the next datagram.
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl Authenticator {
    /// # Errors
    /// If the system provides no random numbers.
    pub(crate) fn new(keys: Keys) -> io::Result<Authenticator> {
        Ok(Authenticator {
            keys,
            clock: Clock::monotonic(),
            peers: Peers::new(crate::random::number()?),
        })
    }

    /// Sends a datagram with `send`, or a question if there is no ticket of the receiver. Then the
    /// datagram follows after the answer.
    pub(crate) fn send(
        &mut self,
        datagram: &[u8],
        to: SocketAddr,
        send: impl Fn(&[u8], SocketAddr) -> io::Result<()>,
    ) -> io::Result<()> {
        let header = self.peers.outgoing(self.clock.now(), to, datagram);
        seal(&self.keys, header, datagram, |sealed| send(sealed, to))
    }

    /// Checks a datagram of this length in `buffer`, and returns its content. `None` if it only
    /// concerned tickets. `send` sends an answer, and the datagrams that waited for one.
    pub(crate) fn open<'b>(
        &mut self,
        buffer: &'b mut [u8],
        length: usize,
        from: SocketAddr,
        send: impl Fn(&[u8], SocketAddr) -> io::Result<()>,
    ) -> Result<Option<&'b [u8]>, Refused> {
        let (header, content) = check(&self.keys, &buffer[..length])?;
        let taken = self.peers.incoming(self.clock.now(), from, header, content);
        taken.send_answer(&self.keys, |sealed| send(sealed, from));
        for (datagram, to) in &taken.waiting {
            let _ = self.send(datagram, *to, &send);
        }
        taken.content(header, buffer, length)
    }
}

impl Taken {
    /// Sends the ticket that the sender needs, if it needs one.
    pub(crate) fn send_answer(&self, keys: &Keys, send: impl FnOnce(&[u8]) -> io::Result<()>) {
        if let Some((answer, number)) = self.answer {
            // A lost answer is like a lost datagram: the sender repeats what matters.
            let _ = seal(keys, answer, &number.to_be_bytes(), send);
        }
    }

    /// The content of the datagram of this length in `buffer`. `None` if it only concerned tickets.
    pub(crate) fn content<'b>(
        &self,
        header: Header,
        buffer: &'b mut [u8],
        length: usize,
    ) -> Result<Option<&'b [u8]>, Refused> {
        let end = length - HASH;
        if self.refused {
            return Err(Refused::Replayed);
        }
        if header.kind != Kind::Datagram || buffer[BEFORE..end] == NOTHING {
            return Ok(None);
        }
        Ok(Some(with_padding(buffer, end)))
    }
}

/// How many bytes of a datagram of this length can be used.
pub(crate) fn room(has_keys: bool, length: usize) -> usize {
    length.saturating_sub(if has_keys { OVERHEAD } else { 0 })
}

/// Passes the datagram with its header and its hash to `send`. A question does not contain it.
pub(crate) fn seal(
    keys: &Keys,
    header: Header,
    datagram: &[u8],
    send: impl FnOnce(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let content = match header.kind == Kind::Question || datagram.is_empty() {
        true => [&NOTHING[..], &[]],
        false => without_padding(datagram),
    };
    let mut buffer = BUFFER.take();
    buffer.clear();
    buffer.extend([SEALED, header.kind as u8]);
    for ticket in [header.from, header.to] {
        buffer.extend(ticket.process.to_be_bytes());
        buffer.extend(ticket.period.to_be_bytes());
    }
    buffer.extend(header.number.to_be_bytes());
    content.iter().for_each(|part| buffer.extend(*part));
    let hash = keys.sign(&buffer);
    buffer.extend(hash);
    let sent = send(&buffer);
    BUFFER.set(buffer);
    sent
}

/// Checks the hash. Returns the header and what follows it.
pub(crate) fn check<'b>(keys: &Keys, sealed: &'b [u8]) -> Result<(Header, &'b [u8]), Refused> {
    let (signed, hash) = sealed
        .split_last_chunk::<HASH>()
        .filter(|(signed, _)| signed.len() >= BEFORE && signed[0] == SEALED)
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
    let number = |at: usize| {
        let bytes = signed[at..].first_chunk();
        u64::from_be_bytes(*bytes.unwrap_or(&[0; 8]))
    };
    let ticket = |at: usize| Ticket {
        process: number(at),
        period: (number(at + 4) & u64::from(u32::MAX)) as u32,
    };
    let header = Header {
        kind,
        from: ticket(2),
        to: ticket(14),
        number: number(26),
    };
    Ok((header, &signed[BEFORE..]))
}

/// A status request is as long as the longest datagram that no network fragments. A part of its
/// padding, before the last byte, makes room for the hash.
fn without_padding(datagram: &[u8]) -> [&[u8]; 2] {
    match is_status_request(datagram) && datagram.len() == STATUS_DATAGRAM {
        true => [
            &datagram[..STATUS_DATAGRAM - OVERHEAD - 1],
            &datagram[STATUS_DATAGRAM - 1..],
        ],
        false => [datagram, &[]],
    }
}

/// Restores the padding of a status request. Its content ends at `end`.
fn with_padding(buffer: &mut [u8], end: usize) -> &[u8] {
    let whole = BEFORE + STATUS_DATAGRAM;
    if end == whole - OVERHEAD
        && is_status_request(&buffer[BEFORE..BEFORE + HEADER])
        && let Some([last, padding @ ..]) = buffer.get_mut(end - 1..whole)
    {
        padding.fill(0);
        if let Some(end) = padding.last_mut() {
            std::mem::swap(end, last);
        }
        return &buffer[BEFORE..whole];
    }
    &buffer[BEFORE..end]
}

#[cfg(test)]
mod tests;
