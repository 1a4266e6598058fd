//! The queues of messages that are longer than a datagram. A plain value without a socket.
//!
//! Entries that follow a long message wait for it, because the follower needs them in order.
//! Heartbeats, votes and replies do not: they leave as datagrams of their own.
//!
//! Only this layer sends lost data again. The leader does that if the reply to a *loss check* shows
//! a gap, so a queue drops the probes for data that it still has.
//!
//! The [replies to clients](super::long_replies) share the thread that sends, and its alarm.

use std::collections::BTreeMap;
use std::mem::take;
use std::net::SocketAddr;

use biglock::raft::Body;
use biglock::{Message, NodeId, Term, Time};
use bytes::Bytes;

use super::long_replies::LongReplies;
use super::requests::RequestId;
use crate::codec::{NO_NODE, Part, size_of};
use crate::compat::old_nodes::OldNodes;
use crate::fragment::{FragmentSender, Packet, SenderFactory};
use crate::joined::Joined;
use crate::socket::batch::FULL_BATCH;

/// The waiting messages that are sent together: up to this many bytes, and this many windows. The
/// link is idle for a round trip after a transfer, but its first message arrives with its last.
const TOGETHER: usize = 1 << 20;
const WINDOWS_TOGETHER: usize = 8;

/// The number of datagrams that are taken from a queue at once.
const AT_ONCE: usize = FULL_BATCH;

/// A receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum To {
    Node(NodeId),
    Client(SocketAddr),
}

impl To {
    /// The receiver that sent a datagram.
    pub(crate) fn sender(id: NodeId, from: SocketAddr) -> To {
        match id {
            NO_NODE => To::Client(from),
            id => To::Node(id),
        }
    }

    pub(crate) fn id(self) -> NodeId {
        match self {
            To::Node(id) => id,
            To::Client(_) => NO_NODE,
        }
    }
}

/// The long messages to all receivers.
pub(crate) struct LongMessages {
    to: BTreeMap<To, Queue>,
    replies: LongReplies,
    senders: SenderFactory,
    /// Whether a thread sends datagrams now. Two at a time would reorder them.
    sending: bool,
    /// The result of [`due`](LongMessages::due) after the latest change. Every section reads it.
    alarm: Time,
    pub(crate) discarded: Discarded,
}

/// Messages and their encoding. They may be long, so they are freed without the lock.
pub(super) type Discarded = Vec<(Vec<Message>, Joined)>;

/// Datagrams to send. If there are any, the thread calls [`sent`](LongMessages::sent) afterwards.
pub(crate) type Packets = Vec<(To, SocketAddr, Packet)>;

/// The messages to one node.
struct Queue {
    address: SocketAddr,
    sender: FragmentSender,
    /// What is being sent.
    content: Bytes,
    /// Whether `sender` may have a datagram before its next timeout.
    ready: bool,
    /// The Raft messages that are being sent, and those that wait.
    current: Vec<Message>,
    waiting: Vec<Message>,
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

/// What the thread "sender" does next, without the lock.
pub(crate) enum Step {
    Send(Packets),
    /// Encode these messages, and begin to send them.
    Begin(To, Vec<Message>),
    /// Send these messages in datagrams as long as necessary.
    SendWhole(SocketAddr, Vec<Message>),
}

impl LongMessages {
    pub(crate) fn new(senders: SenderFactory) -> LongMessages {
        LongMessages {
            to: BTreeMap::new(),
            replies: LongReplies::default(),
            senders,
            sending: false,
            alarm: Time::NEVER,
            discarded: Vec::new(),
        }
    }

    /// The state of the queue to a node before these messages are sent to it.
    pub(crate) fn backlog<'a>(
        &mut self,
        to: NodeId,
        messages: impl Iterator<Item = &'a Message>,
    ) -> Backlog {
        let Some(queue) = self.to.get_mut(&To::Node(to)) else {
            return Backlog::default();
        };
        let round = queue.round;
        queue.round = round.max(messages.filter_map(heartbeat_round).max());
        let mut queued = queue.current.iter().chain(&queue.waiting);
        Backlog {
            is_busy: queue.is_busy(),
            before: queued.find_map(entries).map(|(before, _)| before),
            round,
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        let is_idle = |queue: &Queue| !queue.is_busy() && queue.content.is_empty();
        !self.sending && self.replies.due().is_none() && self.to.values().all(is_idle)
    }

    /// Adds a message to a node.
    pub(crate) fn add(&mut self, address: SocketAddr, message: Message) {
        let queue = self.to.entry(To::Node(message.to));
        let queue = queue.or_insert_with(|| Queue::new(self.senders.to(address), address));
        if queue.address != address {
            queue.end_current(&mut self.discarded);
            (queue.address, queue.sender) = (address, self.senders.to(address));
        }
        queue.add(message, &mut self.discarded);
        self.alarm = self.due();
    }

    /// Sends the reply to a request. Returns false, and does nothing, if too many are being sent.
    pub(crate) fn reply(
        &mut self,
        now: Time,
        to: (SocketAddr, RequestId),
        content: &Joined,
    ) -> bool {
        let (senders, discarded) = (&mut self.senders, &mut self.discarded);
        let has_room = self.replies.begin(now, to, content, senders, discarded);
        self.alarm = self.due();
        has_room
    }

    /// Whether the reply to this request is on its way to this address.
    pub(crate) fn answers(&self, address: SocketAddr, id: RequestId) -> bool {
        self.replies.answers(address, id)
    }

    /// A client repeats its request or asks about it, so it may have missed the handshake.
    pub(crate) fn permit_handshake(&mut self, address: SocketAddr) {
        self.replies.permit_handshake(address);
        self.alarm = self.due();
    }

    /// Begins to send the messages of a [`Step::Begin`], unless they were discarded meanwhile.
    pub(crate) fn begin(&mut self, now: Time, to: To, content: &Bytes) -> Packets {
        if let Some(queue) = self.to.get_mut(&to)
            && !queue.current.is_empty()
        {
            queue.begin(now, content);
        }
        self.packets(now)
    }

    /// Handles a handshake reply or an ack. Also returns the number of Raft messages that have
    /// arrived completely.
    pub(crate) fn on_reply(&mut self, now: Time, to: To, reply: &Part<'_>) -> (Packets, usize) {
        let mut arrived = 0;
        if let To::Client(address) = to {
            (self.replies).on_reply(now, address, reply, &mut self.discarded);
        } else if let Some(queue) = self.to.get_mut(&to) {
            queue.ready = true;
            if queue.sender.on_reply(now, reply) {
                arrived = queue.current.len();
                queue.end_current(&mut self.discarded);
            }
        }
        (self.packets(now), arrived)
    }

    /// Lets the current messages to a node wait again, unless it has shown that it supports
    /// fragments. Returns whether they do.
    pub(crate) fn take_back(&mut self, node: NodeId) -> bool {
        let queue = self.to.get_mut(&To::Node(node));
        let Some(queue) = queue.filter(|queue| !queue.sender.is_known()) else {
            return false;
        };
        queue.waiting.splice(..0, take(&mut queue.current));
        queue.end_current(&mut self.discarded);
        queue.sender.abandon();
        self.alarm = self.due();
        true
    }

    pub(crate) fn next_step(&mut self, now: Time, old_nodes: &OldNodes) -> Step {
        let Some((to, queue)) = self.to.iter_mut().find(|(_, queue)| queue.can_begin()) else {
            return Step::Send(self.packets(now));
        };
        let step = if old_nodes.contains(now, to.id()) {
            Step::SendWhole(queue.address, take(&mut queue.waiting))
        } else {
            queue.take_waiting();
            Step::Begin(*to, queue.current.clone())
        };
        self.alarm = self.due();
        step
    }

    /// The next datagrams, from all queues in turn, unless another thread sends.
    fn packets(&mut self, now: Time) -> Packets {
        let mut packets = Vec::new();
        if !self.sending {
            for (to, queue) in &mut self.to {
                // Raft repeats what matters.
                if queue.sender.give_up(now) {
                    queue.clear(&mut self.discarded);
                }
                let to = (*to, queue.address);
                queue.ready = take_packets(now, &mut queue.sender, to, &mut packets);
            }
            self.replies.poll(now, &mut packets, &mut self.discarded);
            self.sending = !packets.is_empty();
        }
        self.alarm = self.due();
        packets
    }

    /// The thread has sent its datagrams. It gets the next ones if it `continues`.
    pub(crate) fn sent(&mut self, now: Time, continues: bool) -> Packets {
        self.sending = false;
        if continues {
            return self.packets(now);
        }
        self.alarm = self.due();
        Vec::new()
    }

    /// From when on the thread "sender" has something to do.
    pub(crate) fn due(&self) -> Time {
        let due = |queue: &Queue| match queue.sender.due() {
            _ if queue.can_begin() => Some(Time::ZERO),
            _ if self.sending => None,
            Some(_) if queue.ready => Some(Time::ZERO),
            timeout => timeout,
        };
        let replies = self.replies.due().filter(|_| !self.sending);
        let times = self.to.values().filter_map(due).chain(replies);
        times.min().unwrap_or(Time::NEVER)
    }

    pub(crate) fn alarm(&self) -> Time {
        self.alarm
    }

    pub(crate) fn check(&self) -> Result<(), &'static str> {
        for queue in self.to.values() {
            if queue.sender.is_busy() && queue.current.is_empty() {
                return Err("a queue sends only the current messages");
            }
            if queue.sender.is_busy() == queue.content.is_empty() {
                return Err("the content of a message is kept exactly while it is sent");
            }
        }
        self.replies.check()
    }
}

impl Queue {
    fn new(sender: FragmentSender, address: SocketAddr) -> Queue {
        Queue {
            address,
            sender,
            content: Bytes::new(),
            ready: false,
            current: Vec::new(),
            waiting: Vec::new(),
            round: None,
        }
    }

    fn is_busy(&self) -> bool {
        !self.current.is_empty() || !self.waiting.is_empty()
    }

    fn can_begin(&self) -> bool {
        self.current.is_empty() && !self.waiting.is_empty()
    }

    fn begin(&mut self, now: Time, content: &Bytes) {
        (self.content, self.ready) = (content.clone(), true);
        self.sender.begin(now, content.clone());
    }

    /// Ends the transfer, so that a late ack for it cannot confirm the next messages.
    fn end_current(&mut self, discarded: &mut Discarded) {
        self.sender.cancel();
        discarded.push((take(&mut self.current), take(&mut self.content).into()));
    }

    fn clear(&mut self, discarded: &mut Discarded) {
        self.current.append(&mut self.waiting);
        self.end_current(discarded);
    }

    /// Adds a message, unless the earlier ones contain the same. The leader repeats what it
    /// believes to be lost, but this queue repeats it anyway. A loss check contains nothing.
    fn add(&mut self, message: Message, discarded: &mut Discarded) {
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
        }
        self.waiting.push(message);
    }

    /// Moves waiting messages to the current ones, to be sent together. There must be one.
    fn take_waiting(&mut self) {
        let (mut size, limit) = (0, TOGETHER.min(WINDOWS_TOGETHER * self.sender.window()));
        let fitting = self.waiting.iter().take_while(|message| {
            size += size_of(message);
            size <= limit
        });
        let count = fitting.count().max(1);
        self.current.extend(self.waiting.drain(..count));
    }
}

/// Adds the next datagrams of a sender. Returns whether it may have more.
pub(super) fn take_packets(
    now: Time,
    sender: &mut FragmentSender,
    (to, address): (To, SocketAddr),
    packets: &mut Packets,
) -> bool {
    let before = packets.len();
    let next = std::iter::from_fn(|| sender.poll(now)).take(AT_ONCE);
    packets.extend(next.map(|packet| (to, address, packet)));
    packets.len() - before == AT_ONCE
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
