//! The receiver's side of transfers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Time};

use crate::codec::{Ack, Invalid, MAX_CONTENT, Piece};

/// The sender of a transfer: its id, or 0 for a client, and its address.
pub(crate) type Source = (NodeId, SocketAddr);

/// The maximum number of senders.
const MAX_SOURCES: usize = 1024;

/// The memory that a piece takes besides its bytes until the ones before it arrive.
const BESIDE: usize = 64;

/// A transfer is forgotten after this time without a piece.
const IDLE: Duration = Duration::from_secs(5);

/// The messages that arrive in pieces. Each sender has one at a time.
#[derive(Debug)]
pub(crate) struct Reassembler {
    from: BTreeMap<Source, Arrival>,
    /// The memory in use, and its limit, in bytes.
    held: usize,
    most: usize,
    /// The number of the next copy.
    copy: u32,
    /// The senders that get a receipt.
    unconfirmed: Vec<Source>,
}

#[derive(Debug)]
struct Arrival {
    transfer: u64,
    /// Identifies this value. Earlier ones are lower.
    copy: u32,
    total: u32,
    size: u16,
    latest: u32,
    /// The bytes before the first missing piece, and the position of that piece.
    content: Vec<u8>,
    next: u32,
    /// The pieces after it.
    later: BTreeMap<u32, Box<[u8]>>,
    /// When the latest piece arrived.
    used: Time,
    complete: bool,
}

impl Reassembler {
    /// Uses up to `most` bytes, and always enough for one message. `random` distinguishes the copies
    /// from those before a restart.
    pub(crate) fn new(most: usize, random: u32) -> Reassembler {
        Reassembler {
            from: BTreeMap::new(),
            held: 0,
            most: most.max(MAX_CONTENT),
            copy: random,
            unconfirmed: Vec::new(),
        }
    }

    /// Stores a piece. Returns the whole content when the last one has arrived. If the memory is
    /// full, the piece counts as lost.
    ///
    /// # Errors
    /// If the piece contradicts the earlier ones of its transfer.
    pub(crate) fn add(
        &mut self,
        now: Time,
        from: Source,
        piece: &Piece<&[u8]>,
    ) -> Result<Option<Vec<u8>>, Invalid> {
        let current = self
            .from
            .get(&from)
            .filter(|a| a.transfer == piece.transfer);
        if current.is_some_and(|a| (a.total, a.size) != (piece.total, piece.size)) {
            return Err(Invalid::Malformed);
        }
        Ok(self.store(now, from, piece))
    }

    fn store(&mut self, now: Time, from: Source, piece: &Piece<&[u8]>) -> Option<Vec<u8>> {
        let known = self.from.get(&from).map(|arrival| arrival.transfer);
        match known {
            Some(known) if known == piece.transfer => {}
            // A late piece of an earlier transfer of the same process.
            Some(known) if known >> 32 == piece.transfer >> 32 && known > piece.transfer => {
                return None;
            }
            _ => self.begin(now, from, piece)?,
        }
        // The transfer that began first may always continue, so that not all of them wait for
        // memory.
        let full = self.held + piece.bytes.len() + BESIDE > self.most;
        if full && self.first() != Some(from) {
            self.forget_idle(now);
            return None;
        }
        let arrival = self.from.get_mut(&from)?;
        arrival.used = now;
        arrival.latest = arrival.latest.max(piece.number);
        if !self.unconfirmed.contains(&from) {
            self.unconfirmed.push(from);
        }
        if arrival.complete || piece.index < arrival.next {
            return None;
        }
        if piece.index > arrival.next {
            if let std::collections::btree_map::Entry::Vacant(place) =
                arrival.later.entry(piece.index)
            {
                place.insert(piece.bytes.into());
                self.held += piece.bytes.len() + BESIDE;
            }
            return None;
        }
        arrival.append(piece.bytes);
        self.held += piece.bytes.len();
        while let Some(bytes) = arrival.later.remove(&arrival.next) {
            arrival.append(&bytes);
            self.held -= BESIDE;
        }
        if arrival.content.len() < arrival.total as usize {
            return None;
        }
        arrival.complete = true;
        self.held -= arrival.content.len();
        Some(std::mem::take(&mut arrival.content))
    }

    /// Begins a transfer, in place of an earlier one of the same sender.
    fn begin(&mut self, now: Time, from: Source, piece: &Piece<&[u8]>) -> Option<()> {
        self.forget(from);
        if self.from.len() >= MAX_SOURCES {
            self.forget_idle(now);
            let complete = self.from.iter().filter(|(_, arrival)| arrival.complete);
            let oldest = complete.min_by_key(|(_, arrival)| arrival.used);
            let oldest = oldest.map(|(source, _)| *source);
            if self.from.len() >= MAX_SOURCES {
                self.forget(oldest?);
            }
        }
        self.copy = self.copy.wrapping_add(1);
        let arrival = Arrival {
            transfer: piece.transfer,
            copy: self.copy,
            total: piece.total,
            size: piece.size,
            latest: 0,
            content: Vec::new(),
            next: 0,
            later: BTreeMap::new(),
            used: now,
            complete: false,
        };
        self.from.insert(from, arrival);
        Some(())
    }

    /// The incomplete transfer that began first.
    fn first(&self) -> Option<Source> {
        let incomplete = self.from.iter().filter(|(_, arrival)| !arrival.complete);
        let first = incomplete.min_by_key(|(_, arrival)| arrival.copy);
        first.map(|(source, _)| *source)
    }

    /// Forgets transfers without a recent piece.
    pub(crate) fn forget_idle(&mut self, now: Time) {
        let idle = self.from.iter().filter(|(_, a)| now.since(a.used) >= IDLE);
        let idle: Vec<Source> = idle.map(|(source, _)| *source).collect();
        idle.into_iter().for_each(|source| self.forget(source));
    }

    fn forget(&mut self, from: Source) {
        if let Some(arrival) = self.from.remove(&from) {
            let later: usize = arrival
                .later
                .values()
                .map(|bytes| bytes.len() + BESIDE)
                .sum();
            self.held -= arrival.content.len() + later;
        }
    }

    /// The receipts for the pieces since the last call. `send` gets each.
    pub(crate) fn confirm(&mut self, mut send: impl FnMut(Source, Ack<&[u8]>)) {
        for source in self.unconfirmed.drain(..) {
            let Some(arrival) = self.from.get(&source) else {
                continue;
            };
            let bits = arrival.bits();
            send(
                source,
                Ack {
                    transfer: arrival.transfer,
                    copy: arrival.copy,
                    latest: arrival.latest,
                    next: arrival.next,
                    bits: &bits,
                },
            );
        }
    }

    /// The memory in use, in bytes.
    pub(crate) fn held(&self) -> usize {
        self.held
    }
}

impl Arrival {
    fn append(&mut self, bytes: &[u8]) {
        let content = &mut self.content;
        if content.len() + bytes.len() > content.capacity() {
            // At most twice of what has arrived, and not more than the whole.
            let capacity = (2 * content.capacity()).clamp(bytes.len(), self.total as usize);
            let capacity = capacity.max(content.len() + bytes.len());
            content.reserve_exact(capacity - content.len());
        }
        content.extend_from_slice(bytes);
        self.next += 1;
    }

    /// One bit for each piece from `next` on.
    fn bits(&self) -> Vec<u8> {
        let mut bits = Vec::new();
        for index in self.later.keys() {
            let at = (index - self.next) as usize;
            if at / 8 >= crate::codec::MAX_BITS {
                break;
            }
            if bits.len() <= at / 8 {
                bits.resize(at / 8 + 1, 0);
            }
            bits[at / 8] |= 1 << (at % 8);
        }
        bits
    }
}
