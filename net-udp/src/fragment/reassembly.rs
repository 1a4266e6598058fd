//! The receiver's side of transfers. It stores what has arrived, and reserves nothing for what is
//! announced. The sum is limited. The last part of it is kept for the transfer that began first, so
//! that not all of them wait for memory.

use std::cmp::Ordering;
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
    /// The number of bytes in both.
    arrived: usize,
    /// When the latest fragment arrived.
    used: Time,
    complete: bool,
}

/// How far a transfer has come.
pub(crate) struct Incomplete<'a> {
    pub(crate) transfer: u64,
    /// The bytes before the first missing fragment.
    pub(crate) beginning: &'a [u8],
    /// The number of bytes that have arrived, and that of all.
    pub(crate) arrived: usize,
    pub(crate) total: usize,
}

impl Reassembler {
    /// Uses up to `limit` bytes, or twice the longest message if that is more. `random`
    /// distinguishes the copies from those before a restart.
    pub(crate) fn new(limit: usize, random: u32) -> Reassembler {
        Reassembler {
            from: BTreeMap::new(),
            held: 0,
            limit: limit.max(2 * MAX_CONTENT),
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
        if !self.has_room(from, fragment) {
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
                arrival.arrived += fragment.bytes.len();
                self.held += fragment.bytes.len() + BESIDE;
            }
            return None;
        }
        self.held -= arrival.content.capacity();
        let capacity = arrival.capacity_for(fragment);
        (arrival.content).reserve_exact(capacity - arrival.content.len());
        self.held += arrival.content.capacity();
        arrival.append(fragment.bytes);
        arrival.arrived += fragment.bytes.len();
        while let Some(bytes) = arrival.later.remove(&arrival.next) {
            arrival.append(&bytes);
            self.held -= bytes.len() + BESIDE;
        }
        if arrival.content.len() < arrival.total as usize {
            return None;
        }
        arrival.complete = true;
        self.held -= arrival.content.capacity();
        Some(std::mem::take(&mut arrival.content))
    }

    /// Whether the memory that a fragment adds leaves enough to complete the first transfer.
    fn has_room(&self, from: Source, fragment: &Fragment<&[u8]>) -> bool {
        let Some(arrival) = self.from.get(&from).filter(|arrival| !arrival.complete) else {
            return true;
        };
        let (capacity, index) = (arrival.content.capacity(), fragment.index);
        let (growth, apart) = match index.cmp(&arrival.next) {
            Ordering::Equal => (arrival.capacity_for(fragment) - capacity, 0),
            Ordering::Greater if !arrival.later.contains_key(&index) => {
                (0, fragment.bytes.len() + BESIDE)
            }
            _ => (0, 0),
        };
        let free = self.limit.saturating_sub(self.held);
        let rest = (arrival.total as usize).saturating_sub(capacity);
        growth + apart == 0
            || growth + apart + MAX_CONTENT <= free
            || rest + apart <= free && self.first() == Some(from)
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
            self.held -= arrival.memory();
        }
    }

    /// The transfer of this sender, unless it is complete or declined.
    pub(crate) fn incomplete(&self, from: Source) -> Option<Incomplete<'_>> {
        let arrival = self.from.get(&from).filter(|arrival| !arrival.complete)?;
        Some(Incomplete {
            transfer: arrival.transfer,
            beginning: &arrival.content,
            arrived: arrival.arrived,
            total: arrival.total as usize,
        })
    }

    /// Drops the transfer of this sender, and acknowledges all of it, so that the sender stops.
    pub(crate) fn decline(&mut self, from: Source) {
        let Some(arrival) = self.from.get_mut(&from) else {
            return;
        };
        self.held -= arrival.memory();
        (arrival.content, arrival.later) = Default::default();
        arrival.next = arrival.total.div_ceil(arrival.size.into());
        arrival.complete = true;
        if !self.unacked.contains(&from) {
            self.unacked.push(from);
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
    /// The capacity of the content with the next fragment, and the stored ones that follow it: at
    /// most twice of what has arrived, and not more than the whole.
    fn capacity_for(&self, next: &Fragment<&[u8]>) -> usize {
        let following = self.later.iter().zip(self.next + 1..);
        let following =
            following.map_while(|((at, bytes), due)| (*at == due).then_some(bytes.len()));
        let length = self.content.len() + next.bytes.len() + following.sum::<usize>();
        match self.content.capacity() {
            capacity if length <= capacity => capacity,
            capacity => (2 * capacity).min(self.total as usize).max(length),
        }
    }

    fn memory(&self) -> usize {
        let later = self.later.values().map(|bytes| bytes.len() + BESIDE);
        self.content.capacity() + later.sum::<usize>()
    }

    fn append(&mut self, bytes: &[u8]) {
        self.content.extend_from_slice(bytes);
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
            // The positions ascend, so this removes nothing.
            bits.resize(at / 8 + 1, 0);
            bits[at / 8] |= 1 << (at % 8);
        }
        bits
    }
}
