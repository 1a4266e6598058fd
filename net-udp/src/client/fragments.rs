//! Requests and replies that are longer than a datagram.

use std::net::SocketAddr;

use biglock::{NodeId, Time};
use bytes::Bytes;
use fastrand::Rng;

use super::answers::{Answers, Choice};
use super::socket::AnySocket;
use super::unread::Unread;
use crate::codec::{
    self, ClientReply, Content, Fragment, MAX_CONTENT, NO_NODE, Part, SAFE_DATAGRAM,
};
use crate::fragment::{FragmentSender, Reassembler, SenderFactory, Source};
use crate::socket::{with_buffer, with_joiner};

/// The number of datagrams after which the client acknowledges the fragments that have arrived.
const UNTIL_ACK: usize = 64;

/// The maximum memory for incomplete replies, in bytes. Nodes may fail while they send one.
const MAX_INCOMPLETE: usize = 4 * MAX_CONTENT;

/// Sends a long request, and receives long replies.
pub(super) struct LongRequests {
    cluster: u64,
    senders: SenderFactory,
    to: Option<(SocketAddr, FragmentSender)>,
    /// When the request began to leave, and when a copy of it may leave.
    begun: Time,
    next_copy: Time,
    reassembler: Reassembler,
    answers: Answers,
    /// The sender for whose sake another was declined, and one that is too slow. The search takes
    /// them.
    pub(super) preferred: Option<Source>,
    pub(super) too_slow: Option<NodeId>,
    /// Whether the node that gets the request has answered a handshake with its status.
    old: bool,
    /// The size of the receive buffer of the system, in bytes.
    receive_buffer: usize,
}

/// What a datagram was.
pub(super) enum Arrived {
    /// A part of a long answer of this node, or its handshake for one.
    PartOfAnswer(NodeId),
    /// This node has acknowledged a handshake or a part of the request.
    Ack(NodeId),
    /// The same from an address that the request has left.
    LateAck(NodeId),
    /// A part of a transfer of this node that is complete or declined.
    Surplus(NodeId),
    /// A reply, or the last part of one.
    Reply(NodeId, ClientReply),
    /// Nothing of interest.
    Nothing,
}

impl LongRequests {
    pub(super) fn new(cluster: u64, max_datagram: usize, socket: &AnySocket, seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        LongRequests {
            cluster,
            reassembler: Reassembler::new(MAX_INCOMPLETE, random.u32(..)),
            answers: Answers::default(),
            preferred: None,
            too_slow: None,
            senders: SenderFactory {
                max_datagram: socket.room(max_datagram),
                safe_datagram: socket.room(SAFE_DATAGRAM),
                random,
            },
            to: None,
            begun: Time::ZERO,
            next_copy: Time::ZERO,
            old: false,
            receive_buffer: socket.plain.receive_buffer(),
        }
    }

    /// Begins to send the request to this address, unless it is still on its way there.
    pub(super) fn begin(&mut self, now: Time, to: SocketAddr, content: Bytes) {
        self.old = false;
        self.to.take_if(|(address, _)| *address != to);
        let (_, sender) = self.to.get_or_insert_with(|| (to, self.senders.to(to)));
        if !sender.is_busy() {
            sender.begin(now, content);
            self.begun = now.max(self.next_copy);
        }
    }

    /// Ends the previous request. A copy of it that arrived later would be replicated again.
    pub(super) fn cancel(&mut self) {
        self.next_copy = Time::ZERO;
        if let Some((_, sender)) = &mut self.to {
            sender.cancel();
        }
    }

    /// From now on, receives the long answers of this call only.
    pub(super) fn expect(&mut self, answers: Answers) {
        (self.answers, self.preferred, self.too_slow) = (answers, None, None);
    }

    /// Declines the answers that still arrive when their call ends.
    pub(super) fn decline_answers(&mut self, socket: &mut AnySocket) {
        while let Some(from) = self.answers.pop() {
            self.reassembler.decline(from);
        }
        self.send_acks(socket);
    }

    /// Whether the node is of release 0.1.0, which does not support fragments.
    pub(super) fn is_old(&self) -> bool {
        self.old && matches!(&self.to, Some((_, sender)) if !sender.is_known())
    }

    /// Sends the fragments that are due. Returns when to call this again.
    pub(super) fn send(&mut self, now: Time, socket: &mut AnySocket) -> Option<Time> {
        let (to, sender) = self.to.as_mut()?;
        if now < self.next_copy {
            return Some(self.next_copy);
        }
        with_joiner(|buffer, joiner| {
            while let Some(mut packet) = sender.poll(now) {
                if let Ok(datagram) = packet.part().encode(buffer, self.cluster, NO_NODE, NO_NODE) {
                    socket.send_joined(joiner, datagram, *to);
                }
            }
            joiner.flush(|batch| socket.send_batch(batch, *to));
        });
        sender.due()
    }

    /// If the client `got` a part of a transfer, handles the datagrams that have arrived after it,
    /// and acknowledges them. Returns the last one of interest, and its source.
    pub(super) fn drain(
        &mut self,
        now: Time,
        socket: &mut AnySocket,
        unread: &mut Unread,
        mut got: (Arrived, SocketAddr),
    ) -> (Arrived, SocketAddr) {
        if matches!(
            got.0,
            Arrived::PartOfAnswer(_) | Arrived::Ack(_) | Arrived::Surplus(_)
        ) {
            for _ in 0..UNTIL_ACK {
                let next = unread.next_or(|buffer| socket.plain.receive_batch_now(buffer));
                let Some((datagram, from)) = next else {
                    break;
                };
                let Ok(Some(datagram)) = socket.open(datagram, from) else {
                    continue;
                };
                match self.take(now, socket, &datagram, from) {
                    Arrived::Nothing | Arrived::LateAck(_) | Arrived::Surplus(_) => {}
                    next => got = (next, from),
                }
                if matches!(got.0, Arrived::Reply(..)) {
                    break;
                }
            }
        }
        if matches!(got.0, Arrived::Reply(..)) {
            self.next_copy = Time::ZERO;
        }
        self.send_acks(socket);
        got
    }

    fn send_acks(&mut self, socket: &mut AnySocket) {
        let send = |to, ack: &Part<'_>| send_part(socket, self.cluster, ack, to);
        self.reassembler.send_acks(send);
    }

    /// Handles one datagram. [`drain`](LongRequests::drain) must follow.
    pub(super) fn take(
        &mut self,
        now: Time,
        socket: &mut AnySocket,
        datagram: &[u8],
        from: SocketAddr,
    ) -> Arrived {
        let (id, part) = match codec::decode_part(datagram, self.cluster) {
            Ok(Some((id, NO_NODE, part))) => (id, part),
            Ok(None) => {
                if let Ok((id, reply)) = codec::decode_client_reply(datagram, self.cluster) {
                    return Arrived::Reply(id, reply);
                }
                self.old |= codec::decode_report(datagram, self.cluster).is_ok();
                return Arrived::Nothing;
            }
            _ => return Arrived::Nothing,
        };
        match (part, &mut self.to) {
            (Part::Greeting { number, length }, _) => {
                let reply = Part::handshake_reply(number, length, self.receive_buffer);
                send_part(socket, self.cluster, &reply, (id, from));
                Arrived::PartOfAnswer(id)
            }
            (Part::Piece(fragment), _) => self.take_fragment(now, (id, from), &fragment),
            (reply, Some((address, sender))) if *address == from => {
                if sender.on_reply(now, &reply) {
                    // The node sends it to the others, whose links may be as slow as this one.
                    self.next_copy = now + 2 * now.since(self.begun);
                }
                Arrived::Ack(id)
            }
            _ => Arrived::LateAck(id),
        }
    }

    fn take_fragment(&mut self, now: Time, from: Source, fragment: &Fragment<&[u8]>) -> Arrived {
        self.answers.count(now, fragment.bytes.len());
        match self.reassembler.add(now, from, fragment) {
            Err(_) => Arrived::Nothing,
            Ok(None) if self.continues(now, from) => Arrived::PartOfAnswer(from.0),
            Ok(None) => Arrived::Surplus(from.0),
            Ok(Some(content)) => {
                self.answers.remove(from);
                match codec::decode_content(content, from.0, NO_NODE) {
                    Ok(Content::Reply(reply)) => Arrived::Reply(from.0, reply),
                    _ => Arrived::Nothing,
                }
            }
        }
    }

    /// Whether the client needs the rest of this sender's transfer. Otherwise it declines that.
    fn continues(&mut self, now: Time, from: Source) -> bool {
        let Some(state) = self.reassembler.incomplete(from) else {
            return false;
        };
        match self.answers.choose(now, from, &state) {
            Choice::Continue => return true,
            Choice::TooSlow => {
                self.too_slow = Some(from.0);
                return true;
            }
            Choice::Leftover => {}
            Choice::Prefer(other) => self.preferred = Some(other),
        }
        self.answers.remove(from);
        self.reassembler.decline(from);
        false
    }
}

/// Sends an ack or a handshake reply. If the system refuses it, it counts as lost.
fn send_part(socket: &mut AnySocket, cluster: u64, part: &Part<'_>, (id, to): Source) {
    with_buffer(SAFE_DATAGRAM, |buffer| {
        if let Ok(datagram) = part.encode(buffer, cluster, NO_NODE, id) {
            let _ = socket.send(datagram, to);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{MAX_DATAGRAM, MAX_LONG, Outcome, reply_content};
    use crate::socket::{Datagrams, Socket};

    fn bind() -> Socket {
        Socket::bind("127.0.0.1:0".parse().unwrap()).unwrap()
    }

    fn client() -> AnySocket {
        AnySocket::over(Box::new(bind()), biglock::Clock::monotonic(), None, 0)
    }

    /// The upload takes a second, so no copy follows for two more. A cancelled one never does.
    #[test]
    fn a_copy_waits_for_the_replication_of_a_slow_request() {
        let (mut socket, node) = (client(), bind());
        let address = node.udp.local_addr().unwrap();
        let at = |seconds| Time::ZERO + std::time::Duration::from_secs(seconds);
        let mut long = LongRequests::new(1, SAFE_DATAGRAM, &socket, 1);
        let mut reassembler = Reassembler::new(0, 0);
        let (mut buffer, mut reply) = (vec![0; MAX_DATAGRAM], vec![0; MAX_DATAGRAM]);
        long.begin(at(1), address, vec![7; 2000].into());
        while long.send(at(2), &mut socket).is_some_and(|due| due < at(4)) {
            let (length, from, _) = node.receive(&mut buffer, false).unwrap();
            let mut answer = |part: &Part<'_>| {
                let datagram = part.encode(&mut reply, 1, NodeId(1), NO_NODE).unwrap();
                long.take(at(2), &mut socket, datagram, address);
            };
            match codec::decode_part(&buffer[..length], 1).unwrap().unwrap().2 {
                Part::Greeting { number, length } => {
                    answer(&Part::handshake_reply(number, length, 1 << 20));
                }
                Part::Piece(fragment) => drop(reassembler.add(at(2), (NO_NODE, from), &fragment)),
                other => panic!("{other:?}"),
            }
            reassembler.send_acks(|_, ack| answer(ack));
        }
        long.begin(at(3), address, vec![7; 2000].into());
        assert_eq!(long.send(at(3), &mut socket), Some(at(4)));
        long.cancel();
        assert_eq!(long.send(at(5), &mut socket), None);
    }

    /// The client's timeout may be shorter than the round trip.
    #[test]
    fn a_repetition_does_not_restart_a_request_that_is_on_its_way() {
        let (socket, node) = (client(), bind());
        let address = node.udp.local_addr().unwrap();
        let mut long = LongRequests::new(1, SAFE_DATAGRAM, &socket, 1);
        let mut begin = |millis| {
            long.begin(Time::from_millis(millis), address, vec![7; 2000].into());
            format!("{:?}", long.to)
        };
        assert_eq!(begin(1), begin(300));
    }

    /// A node fails in the middle of a long answer. The next one sends all of it.
    #[test]
    fn an_unfinished_answer_leaves_room_for_another() {
        let (mut socket, nodes) = (client(), [bind(), bind()]);
        let mut long = LongRequests::new(1, SAFE_DATAGRAM, &socket, 1);
        long.expect(Answers::new((1, 1), Time::ZERO, Time::NEVER));
        let content = reply_content(&ClientReply {
            client: 1,
            xid: 1,
            outcome: Outcome::Value(vec![7; MAX_LONG].into()),
        });
        let size = 60_000;
        let count = content.len().div_ceil(size);
        let mut buffer = vec![0; MAX_DATAGRAM];
        let mut answered = false;
        for (id, node, fragments) in [(1, &nodes[0], count / 2), (2, &nodes[1], count)] {
            for (index, bytes) in content.chunks(size).take(fragments).enumerate() {
                let fragment = Fragment {
                    transfer: 1,
                    number: index as u32 + 1,
                    total: content.len() as u32,
                    size: size as u16,
                    index: index as u32,
                    bytes,
                };
                let part = Part::Piece(fragment);
                let datagram = part.encode(&mut buffer, 1, NodeId(id), NO_NODE).unwrap();
                let from = node.udp.local_addr().unwrap();
                let got = long.take(Time::ZERO, &mut socket, datagram, from);
                answered |= matches!(got, Arrived::Reply(..));
            }
        }
        assert!(answered);
    }
}
