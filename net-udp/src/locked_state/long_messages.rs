//! The queues of messages that are longer than a datagram. A plain value without a socket.
//!
//! The [queues to nodes](super::node_queue) and the [replies to clients](super::long_replies) share
//! the thread that sends, and its alarm.

use std::collections::BTreeMap;
use std::mem::take;
use std::net::{IpAddr, SocketAddr};

use biglock::{Message, NodeId, Time};
use bytes::Bytes;

use super::long_replies::LongReplies;
use super::node_queue::{Queue, QueueSummary};
use super::reply_addresses::Origin;
use super::requests::RequestId;
use crate::codec::{NO_NODE, Part};
use crate::compat::old_nodes::OldNodes;
use crate::fragment::{FragmentSender, Packet, SenderFactory};
use crate::joined::Joined;
use crate::socket::batch::FULL_BATCH;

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
    pub(crate) fn queue_summary<'a>(
        &mut self,
        to: NodeId,
        messages: impl Iterator<Item = &'a Message>,
    ) -> QueueSummary {
        let Some(queue) = self.to.get_mut(&To::Node(to)) else {
            return QueueSummary::default();
        };
        queue.summary(messages)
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
    pub(crate) fn reply(&mut self, now: Time, to: (Origin, RequestId), content: &Joined) -> bool {
        let (senders, discarded) = (&mut self.senders, &mut self.discarded);
        let has_room = self.replies.begin(now, to, content, senders, discarded);
        self.alarm = self.due();
        has_room
    }

    /// The local address at which this client has asked for its latest fragmented reply.
    pub(super) fn reply_address(&self, client: SocketAddr) -> Option<IpAddr> {
        self.replies.reply_address(client)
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

    /// Handles a handshake reply or an ack. Also returns the number of Raft messages that count
    /// as sent now: they have arrived completely, or were released.
    pub(crate) fn on_reply(&mut self, now: Time, to: To, reply: &Part<'_>) -> (Packets, usize) {
        let mut arrived = 0;
        if let To::Client(address) = to {
            (self.replies).on_reply(now, address, reply, &mut self.discarded);
        } else if let Some(queue) = self.to.get_mut(&to) {
            queue.ready = true;
            arrived = take(&mut queue.released);
            if queue.sender.on_reply(now, reply) {
                arrived += queue.current.len();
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
        let Some((to, queue)) = self
            .to
            .iter_mut()
            .find(|(_, queue)| queue.next_begin() <= now)
        else {
            return Step::Send(self.packets(now));
        };
        let step = if old_nodes.contains(now, to.id()) {
            Step::SendWhole(queue.address, take(&mut queue.waiting))
        } else {
            queue.take_waiting(&mut self.discarded);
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
            _ if self.sending => None,
            Some(_) if queue.ready => Some(Time::ZERO),
            timeout => timeout,
        };
        let replies = self.replies.due().filter(|_| !self.sending);
        let times = self.to.values().filter_map(due).chain(replies);
        let beginnings = self.to.values().map(Queue::next_begin);
        times.chain(beginnings).min().unwrap_or(Time::NEVER)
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
