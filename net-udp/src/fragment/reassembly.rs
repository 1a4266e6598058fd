//! The receiving side of transfers: reassembles fragments and produces acks.
//!
//! Memory is allocated as fragments arrive, because the total size that they announce may be
//! forged. All senders share one memory limit. If incomplete transfers used it up, none of them
//! could finish, so the last [`MAX_CONTENT`] bytes are reserved for the oldest one. Small
//! transfers, such as a client's batches, may use the part of that reserve which is not needed.

use std::collections::btree_map::{BTreeMap, Entry};
use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Time};

use crate::codec::{Ack, Fragment, Invalid, MAX_BITS, MAX_CONTENT, Part};

/// The sender of a transfer: its node ID (0 for a client) and its address.
pub(crate) type Source = (NodeId, SocketAddr);

/// The maximum number of senders.
const MAX_SOURCES: usize = 1024;

/// The bookkeeping overhead that is charged for each out-of-order fragment, in bytes.
const BOOKKEEPING: usize = 64;

/// A transfer of up to `SMALL` bytes finishes quickly. Larger ones leave `FOR_SMALL` bytes free, so
/// that they do not hold it up.
const SMALL: u32 = 64 << 10;
const FOR_SMALL: usize = 1 << 20;

/// A transfer gets its whole buffer once `total size / TRUSTED_PART` bytes have arrived in order.
const TRUSTED_PART: usize = 8;

/// A transfer is forgotten after this time without a fragment.
const IDLE: Duration = Duration::from_secs(5);

/// Reassembles incoming transfers, one per sender at a time.
#[derive(Debug)]
pub struct Reassembler {
    from: BTreeMap<Source, Incoming>,
    /// The memory in use, and its limit, in bytes.
    held: usize,
    limit: usize,
    /// The most recently assigned [`Incoming::copy`].
    copy: u32,
    /// The senders that are owed an ack.
    unacked: Vec<Source>,
}

/// The latest transfer of one sender.
#[derive(Debug, Default)]
struct Incoming {
    transfer: u64,
    /// The generation number of this reassembly buffer, which is sent in every ack. If we discard
    /// the buffer and start over, the higher number tells the sender to resend all fragments.
    copy: u32,
    total: u32,
    size: u16,
    /// The highest sequence number that has arrived.
    latest: u32,
    /// The bytes before the first missing fragment, and the index of that fragment.
    content: Vec<u8>,
    next: u32,
    /// The fragments that arrived out of order, by index.
    later: BTreeMap<u32, Box<[u8]>>,
    /// The number of bytes in `content` and `later` together.
    arrived: usize,
    /// When the latest fragment arrived.
    used: Time,
    /// A complete transfer is remembered, so that a duplicate fragment is only acked again.
    complete: bool,
}

/// The progress of an incomplete transfer.
pub(crate) struct Incomplete<'a> {
    pub(crate) transfer: u64,
    /// The bytes before the first missing fragment.
    pub(crate) beginning: &'a [u8],
    /// The number of bytes that have arrived, out of `total`.
    pub(crate) arrived: usize,
    pub(crate) total: usize,
}

impl Reassembler {
    /// Uses up to `limit` bytes, or twice the maximum message size if that is more. `random` seeds
    /// [`Incoming::copy`], so that senders notice a restart of this process.
    pub fn new(limit: usize, random: u32) -> Reassembler {
        Reassembler {
            from: BTreeMap::new(),
            held: 0,
            limit: limit.max(2 * MAX_CONTENT),
            copy: random,
            unacked: Vec::new(),
        }
    }

    /// Stores a *run* of one or more consecutive fragments of a transfer, and returns the whole
    /// content if that completes it. At the memory limit, the run is dropped without an ack, so the
    /// sender will retransmit it.
    ///
    /// # Errors
    /// If the run contradicts the earlier fragments of its transfer.
    pub fn add(
        &mut self,
        now: Time,
        from: Source,
        run: &[Fragment<&[u8]>],
    ) -> Result<Option<Vec<u8>>, Invalid> {
        let fragment = &run[0];
        let (transfer, shape) = (fragment.transfer, (fragment.total, fragment.size));
        let has_capacity = match self.from.get(&from) {
            Some(known) if known.transfer == transfer && (known.total, known.size) != shape => {
                return Err(Invalid::Malformed);
            }
            Some(known) if known.transfer == transfer => true,
            // Ignore a delayed fragment of an earlier transfer. IDs are comparable only if their
            // upper 32 bits, which identify the sending process, are equal.
            Some(known) if known.transfer >> 32 == transfer >> 32 && known.transfer > transfer => {
                return Ok(None);
            }
            _ => self.begin(now, from, fragment).is_some(),
        };
        Ok(has_capacity.then(|| self.store(now, from, run)).flatten())
    }

    fn store(&mut self, now: Time, from: Source, run: &[Fragment<&[u8]>]) -> Option<Vec<u8>> {
        if !self.has_capacity(from, run) {
            self.forget_idle(now);
            return None;
        }
        let arrival = self.from.get_mut(&from)?;
        arrival.used = now;
        arrival.latest = (run.iter().map(|it| it.number)).fold(arrival.latest, u32::max);
        if !self.unacked.contains(&from) {
            self.unacked.push(from);
        }
        if arrival.complete {
            return None;
        }
        self.held -= arrival.content.capacity();
        (arrival.content).reserve_exact(arrival.capacity_for(run) - arrival.content.len());
        self.held += arrival.content.capacity();
        for &Fragment { index, bytes, .. } in run {
            if index == arrival.next {
                arrival.append(bytes);
                arrival.arrived += bytes.len();
                while let Some(bytes) = arrival.later.remove(&arrival.next) {
                    arrival.append(&bytes);
                    self.held -= bytes.len() + BOOKKEEPING;
                }
            } else if index > arrival.next
                && let Entry::Vacant(place) = arrival.later.entry(index)
            {
                place.insert(bytes.into());
                arrival.arrived += bytes.len();
                self.held += bytes.len() + BOOKKEEPING;
            }
        }
        if arrival.content.len() < arrival.total as usize {
            return None;
        }
        arrival.complete = true;
        self.held -= arrival.content.capacity();
        Some(std::mem::take(&mut arrival.content))
    }

    /// Whether the run can be stored while leaving enough memory to finish the oldest transfer.
    fn has_capacity(&self, from: Source, run: &[Fragment<&[u8]>]) -> bool {
        let Some(arrival) = self.from.get(&from).filter(|arrival| !arrival.complete) else {
            return true;
        };
        let growth = arrival.capacity_for(run) - arrival.content.capacity();
        let after_gap = if run[0].index > arrival.next {
            run
        } else {
            &[]
        };
        let new = after_gap
            .iter()
            .filter(|it| !arrival.later.contains_key(&it.index));
        let apart: usize = new.map(|it| it.bytes.len() + BOOKKEEPING).sum();
        let free = self.limit.saturating_sub(self.held);
        if growth + apart == 0 || growth + apart + MAX_CONTENT + FOR_SMALL <= free {
            return true;
        }
        match self.oldest() {
            Some((oldest, _)) if oldest == from => arrival.unallocated() + apart <= free,
            Some((_, it)) => arrival.total <= SMALL && growth + apart + it.unallocated() <= free,
            None => false,
        }
    }

    /// Begins a transfer, which replaces the sender's previous one even if that is incomplete.
    /// Returns `None` if there are too many senders and none can be evicted.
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

    /// The oldest incomplete transfer, and its sender.
    fn oldest(&self) -> Option<(Source, &Incoming)> {
        let incomplete = self.from.iter().filter(|(_, arrival)| !arrival.complete);
        let oldest = incomplete.min_by_key(|(_, arrival)| arrival.copy);
        oldest.map(|(source, arrival)| (*source, arrival))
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

    /// Discards the sender's current transfer, but acks it as complete so that the sender stops.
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

    /// Calls `send` with one ack for each sender that is owed one.
    pub fn send_acks(&mut self, mut send: impl FnMut(Source, &Part<'_>)) {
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
    /// The capacity that `content` needs for `run` and the stored fragments directly after it. The
    /// capacity doubles until it can jump to the size of the transfer.
    fn capacity_for(&self, run: &[Fragment<&[u8]>]) -> usize {
        let after = run[0].index + run.len() as u32;
        let following = (after..).take_while(|index| self.later.contains_key(index));
        let length = (after as usize + following.count()) * usize::from(self.size);
        let (total, capacity) = (self.total as usize, self.content.capacity());
        if run[0].index > self.next || length.min(total) <= capacity {
            capacity
        } else if length * TRUSTED_PART >= total {
            total
        } else {
            length.max(2 * capacity)
        }
    }

    /// The memory that `content` still needs to hold the whole transfer.
    fn unallocated(&self) -> usize {
        (self.total as usize).saturating_sub(self.content.capacity())
    }

    fn memory(&self) -> usize {
        let later = self.later.values().map(|bytes| bytes.len() + BOOKKEEPING);
        self.content.capacity() + later.sum::<usize>()
    }

    fn append(&mut self, bytes: &[u8]) {
        self.content.extend_from_slice(bytes);
        self.next += 1;
    }

    /// The bitmap for an ack: one bit per fragment, starting at `next`, set if it has arrived.
    fn bits(&self) -> Vec<u8> {
        let mut bits = Vec::new();
        for index in self.later.keys() {
            let at = (index - self.next) as usize;
            if at / 8 >= MAX_BITS {
                break;
            }
            // The indexes ascend, so this never truncates.
            bits.resize(at / 8 + 1, 0);
            bits[at / 8] |= 1 << (at % 8);
        }
        bits
    }
}
