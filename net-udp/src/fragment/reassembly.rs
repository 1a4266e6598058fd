//! The receiver's side of transfers. It stores what has arrived, and reserves nothing for what is
//! announced. The sum is limited.

use std::collections::btree_map::{BTreeMap, Entry};
use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Time};

use crate::codec::{Ack, Fragment, Invalid, MAX_BITS, MAX_CONTENT, Part};

/// The sender of a transfer: its id, or 0 for a client, and its address.
pub(crate) type Source = (NodeId, SocketAddr);

/// The maximum number of senders.
const MAX_SOURCES: usize = 1024;

/// The memory that a fragment takes besides its bytes until the ones before it arrive.
const BESIDE: usize = 64;

/// A transfer is forgotten after this time without a fragment.
const IDLE: Duration = Duration::from_secs(5);

/// The messages that arrive in fragments. Each sender has one at a time.
#[derive(Debug)]
pub(crate) struct Reassembler {
    from: BTreeMap<Source, Incoming>,
    /// The memory in use, and its limit, in bytes.
    held: usize,
    limit: usize,
    /// The number of the next copy.
    copy: u32,
    /// The senders that get an ack.
    unacked: Vec<Source>,
}

/// The latest transfer of one sender.
#[derive(Debug, Default)]
struct Incoming {
    transfer: u64,
    /// Identifies this value. Earlier ones are lower.
    copy: u32,
    total: u32,
    size: u16,
    latest: u32,
    /// The bytes before the first missing fragment, and the position of that fragment.
    content: Vec<u8>,
    next: u32,
    /// The fragments after it.
    later: BTreeMap<u32, Box<[u8]>>,
    /// When the latest fragment arrived.
    used: Time,
    complete: bool,
}

impl Reassembler {
    /// Uses up to `limit` bytes, and always enough for one message. `random` distinguishes the
    /// copies from those before a restart.
    pub(crate) fn new(limit: usize, random: u32) -> Reassembler {
        Reassembler {
            from: BTreeMap::new(),
            held: 0,
            limit: limit.max(MAX_CONTENT),
            copy: random,
            unacked: Vec::new(),
        }
    }

    /// Stores a fragment. Returns the whole content when the last one has arrived. If the memory is
    /// full, the fragment counts as lost.
    ///
    /// # Errors
    /// If the fragment contradicts the earlier ones of its transfer.
    pub(crate) fn add(
        &mut self,
        now: Time,
        from: Source,
        fragment: &Fragment<&[u8]>,
    ) -> Result<Option<Vec<u8>>, Invalid> {
        let (transfer, shape) = (fragment.transfer, (fragment.total, fragment.size));
        let has_room = match self.from.get(&from) {
            Some(known) if known.transfer == transfer && (known.total, known.size) != shape => {
                return Err(Invalid::Malformed);
            }
            Some(known) if known.transfer == transfer => true,
            // A late fragment of an earlier transfer of the same process.
            Some(known) if known.transfer >> 32 == transfer >> 32 && known.transfer > transfer => {
                return Ok(None);
            }
            _ => self.begin(now, from, fragment).is_some(),
        };
        Ok(has_room.then(|| self.store(now, from, fragment)).flatten())
    }

    fn store(&mut self, now: Time, from: Source, fragment: &Fragment<&[u8]>) -> Option<Vec<u8>> {
        // The transfer that began first may always continue, so that not all of them wait for
        // memory.
        let full = self.held + fragment.bytes.len() + BESIDE > self.limit;
        if full && self.first() != Some(from) {
            self.forget_idle(now);
            return None;
        }
        let arrival = self.from.get_mut(&from)?;
        arrival.used = now;
        arrival.latest = arrival.latest.max(fragment.number);
        if !self.unacked.contains(&from) {
            self.unacked.push(from);
        }
        if arrival.complete || fragment.index < arrival.next {
            return None;
        }
        if fragment.index > arrival.next {
            if let Entry::Vacant(place) = arrival.later.entry(fragment.index) {
                place.insert(fragment.bytes.into());
                self.held += fragment.bytes.len() + BESIDE;
            }
            return None;
        }
        arrival.append(fragment.bytes);
        self.held += fragment.bytes.len();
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
    fn begin(&mut self, now: Time, from: Source, fragment: &Fragment<&[u8]>) -> Option<()> {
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
        let arrival = Incoming {
            transfer: fragment.transfer,
            copy: self.copy,
            total: fragment.total,
            size: fragment.size,
            used: now,
            ..Incoming::default()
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

    /// Forgets transfers without a recent fragment.
    pub(crate) fn forget_idle(&mut self, now: Time) {
        let idle = self.from.iter().filter(|(_, a)| now.since(a.used) >= IDLE);
        let idle: Vec<Source> = idle.map(|(source, _)| *source).collect();
        idle.into_iter().for_each(|source| self.forget(source));
    }

    fn forget(&mut self, from: Source) {
        if let Some(arrival) = self.from.remove(&from) {
            let later = arrival.later.values().map(|bytes| bytes.len() + BESIDE);
            self.held -= arrival.content.len() + later.sum::<usize>();
        }
    }

    /// The acks for the fragments since the last call. `send` gets each.
    pub(crate) fn send_acks(&mut self, mut send: impl FnMut(Source, &Part<'_>)) {
        for source in self.unacked.drain(..) {
            let Some(arrival) = self.from.get(&source) else {
                continue;
            };
            let ack = Ack {
                transfer: arrival.transfer,
                copy: arrival.copy,
                latest: arrival.latest,
                next: arrival.next,
                bits: &arrival.bits()[..],
            };
            send(source, &Part::Receipt(ack));
        }
    }

    /// The memory in use, in bytes.
    pub(crate) fn held(&self) -> usize {
        self.held
    }
}

impl Incoming {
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

    /// One bit for each fragment from `next` on.
    fn bits(&self) -> Vec<u8> {
        let mut bits = Vec::new();
        for index in self.later.keys() {
            let at = (index - self.next) as usize;
            if at / 8 >= MAX_BITS {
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
