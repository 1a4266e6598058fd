//! The long messages to one node, and those that wait behind them. A plain value.
//!
//! Entries that follow a long message wait until it has left, because the follower needs them in
//! order. Heartbeats, votes and replies do not: they leave as datagrams of their own.
//!
//! Only this layer repeats the current transfer. The leader would do that if the reply to a *loss
//! check* showed a gap, so a queue drops the probes for data that it still has.
//!
//! On a distant path, entries do not wait for the ack of the entries before them. The queue
//! *releases* those. If they are lost, the follower refuses the later ones, and the leader repeats
//! all.

use std::mem::take;
use std::net::SocketAddr;

use biglock::raft::Body;
use biglock::{Message, Term, Time};
use bytes::Bytes;

use super::long_messages::Discarded;
use crate::codec::size_of;
use crate::fragment::FragmentSender;
use crate::joined::Joined;

/// The waiting messages that are sent together: up to this many bytes, and this many windows. The
/// link is idle for a round trip after a transfer, but its first message arrives with its last.
const TOGETHER: usize = 1 << 20;
const WINDOWS_TOGETHER: usize = 8;

/// The messages to one node.
pub(super) struct Queue {
    pub(super) address: SocketAddr,
    pub(super) sender: FragmentSender,
    /// What is being sent.
    pub(super) content: Bytes,
    /// Whether `sender` may have a datagram before its next timeout.
    pub(super) ready: bool,
    /// The Raft messages that are being sent, and those that wait.
    pub(super) current: Vec<Message>,
    pub(super) waiting: Vec<Message>,
    /// Whether the current messages have begun before the ack of the ones before them.
    overlaps: bool,
    /// The number of such earlier messages that are not yet counted as sent.
    pub(super) released: usize,
    /// The latest heartbeat round that has left for this node.
    round: Option<Round>,
}

/// A heartbeat round, and its term.
type Round = (Term, u64);

/// The state of a queue, for a thread that sends messages to its node without the lock.
#[derive(Default)]
pub(crate) struct Backlog {
    is_busy: bool,
    /// The index before the first entry in the queue.
    before: Option<u64>,
    round: Option<Round>,
}

impl Backlog {
    /// Whether the next message must not overtake the queue. Heartbeats may: the first message
    /// without entries of each round, and any that compares no entry of the queue.
    pub(crate) fn holds_back(&mut self, message: &Message) -> bool {
        let round = heartbeat_round(message);
        let is_first = round > self.round;
        self.round = self.round.max(round);
        match message.body.inner() {
            Body::AppendEntries { prev, .. } if round.is_some() => {
                !is_first && self.before.is_some_and(|before| before < prev.index)
            }
            Body::AppendEntries { .. } | Body::InstallSnapshot { .. } => self.is_busy,
            _ => false,
        }
    }

    /// Records that this message is added to the queue.
    pub(crate) fn add(&mut self, message: &Message) {
        self.is_busy = true;
        self.before = self.before.or(entries(message).map(|(before, _)| before));
    }
}

impl Queue {
    pub(super) fn new(sender: FragmentSender, address: SocketAddr) -> Queue {
        Queue {
            address,
            sender,
            content: Bytes::new(),
            ready: false,
            current: Vec::new(),
            waiting: Vec::new(),
            overlaps: false,
            released: 0,
            round: None,
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.current.is_empty() || !self.waiting.is_empty()
    }

    /// Its state before these messages are sent to its node.
    pub(super) fn backlog<'a>(&mut self, messages: impl Iterator<Item = &'a Message>) -> Backlog {
        let round = self.round;
        self.round = round.max(messages.filter_map(heartbeat_round).max());
        let mut queued = self.current.iter().chain(&self.waiting);
        Backlog {
            is_busy: self.is_busy(),
            before: queued.find_map(entries).map(|(before, _)| before),
            round,
        }
    }

    /// When the next transfer begins, unless an ack arrives.
    pub(super) fn next_begin(&self) -> Time {
        match self.waiting.first() {
            Some(_) if self.current.is_empty() => Time::ZERO,
            Some(next) => {
                let has_entries = |message| entries(message).is_some();
                let overlaps =
                    |_: &Time| self.current.iter().all(has_entries) && self.may_overlap(next);
                self.sender
                    .free_from()
                    .filter(overlaps)
                    .unwrap_or(Time::NEVER)
            }
            None => Time::NEVER,
        }
    }

    /// Only entries overlap, because later entries show their loss to the leader.
    fn may_overlap(&self, message: &Message) -> bool {
        entries(message).is_some() && self.sender.may_overlap(size_of(message))
    }

    pub(super) fn begin(&mut self, now: Time, content: &Bytes) {
        (self.content, self.ready) = (content.clone(), true);
        self.sender.begin(now, content.clone());
    }

    /// Ends the transfer, so that a late ack for it cannot confirm the next messages.
    pub(super) fn end_current(&mut self, discarded: &mut Discarded) {
        self.sender.cancel();
        self.discard_current(discarded);
    }

    fn discard_current(&mut self, discarded: &mut Discarded) {
        discarded.push((take(&mut self.current), take(&mut self.content).into()));
    }

    pub(super) fn clear(&mut self, discarded: &mut Discarded) {
        self.current.append(&mut self.waiting);
        self.end_current(discarded);
    }

    /// Adds a message, unless the earlier ones contain the same. The leader repeats what it
    /// believes to be lost, but this queue repeats it anyway. A loss check contains nothing.
    pub(super) fn add(&mut self, message: Message, discarded: &mut Discarded) {
        let all = || self.current.iter().chain(&self.waiting);
        if all().any(|earlier| earlier.term < message.term) {
            // Another leader, or another log.
            self.clear(discarded);
        } else if contains(all(), &message) {
            return;
        }
        if let Some((first, _)) = entries(&message) {
            // The leader went back: it repeats what follows, too.
            let follows = |earlier: &mut Message| {
                entries(earlier).is_some_and(|(earlier, _)| earlier >= first)
            };
            discarded.push((
                self.waiting.extract_if(.., follows).collect(),
                Joined::default(),
            ));
            let current = self.current.first().and_then(entries);
            if self.overlaps && current.is_some_and(|(current, _)| first < current) {
                // A released transfer is lost, so the follower refuses all that is in flight.
                self.sender.pause_pipeline();
                self.end_current(discarded);
            }
        }
        self.waiting.push(message);
    }

    /// Moves waiting messages to the current ones, to be sent together. There must be one.
    pub(super) fn take_waiting(&mut self, discarded: &mut Discarded) {
        self.overlaps = !self.current.is_empty();
        if self.overlaps {
            self.released += self.current.len();
            self.sender.release();
            self.discard_current(discarded);
        }
        // If more than a window waits, only a long transfer is sure to keep the link busy.
        let all_fit = || self.waiting.iter().map(size_of).sum::<usize>() <= self.sender.window();
        let limit = if self.may_overlap(&self.waiting[0]) && (self.overlaps || all_fit()) {
            // The pace would delay the first message of a longer transfer.
            self.sender.burst()
        } else {
            TOGETHER.min(WINDOWS_TOGETHER * self.sender.window())
        };
        let mut size = 0;
        let fitting = self.waiting.iter().take_while(|message| {
            size += size_of(message);
            size <= limit
        });
        let count = fitting.count().max(1);
        self.current.extend(self.waiting.drain(..count));
    }
}

/// The round of an AppendEntries without entries.
fn heartbeat_round(message: &Message) -> Option<Round> {
    match message.body.inner() {
        Body::AppendEntries { entries, beat, .. } if entries.is_empty() => {
            Some((message.term, beat.round))
        }
        _ => None,
    }
}

/// The index before the first entry of a message, and that of the last.
fn entries(message: &Message) -> Option<(u64, u64)> {
    match message.body.inner() {
        Body::AppendEntries { prev, entries, .. } => {
            Some((prev.index, prev.index + entries.len() as u64))
        }
        _ => None,
    }
}

/// Whether earlier messages of the same term contain all entries of this one, or the same part of
/// the same snapshot.
fn contains<'a>(mut earlier: impl Iterator<Item = &'a Message>, message: &Message) -> bool {
    if let Body::InstallSnapshot { chunk, .. } = message.body.inner() {
        if chunk.bytes.is_empty() && chunk.head.is_none() {
            return true;
        }
        return earlier.any(|earlier| match earlier.body.inner() {
            Body::InstallSnapshot { chunk: other, .. } => {
                (other.last, other.offset) == (chunk.last, chunk.offset)
                    && other.bytes.len() >= chunk.bytes.len()
                    && other.head.is_some() == chunk.head.is_some()
            }
            _ => false,
        });
    }
    let Some((mut reached, last)) = entries(message) else {
        return false;
    };
    for (first, last) in earlier.filter_map(entries) {
        if first <= reached {
            reached = reached.max(last);
        }
    }
    reached >= last
}
