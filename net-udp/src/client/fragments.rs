//! Requests and replies that are longer than a datagram.

use std::net::SocketAddr;

use biglock::{NodeId, Time};
use bytes::Bytes;
use fastrand::Rng;

use crate::codec::{
    self, ClientReply, Content, MAX_CONTENT, MAX_DATAGRAM, Part, SAFE_DATAGRAM, decode_content,
    decode_part,
};
use crate::socket::{ClientSocket, Datagrams};
use crate::transport::pieces::{FragmentSender, LOOPBACK_DATAGRAM, Reassembler};

/// The sender id of a client.
const CLIENT: NodeId = NodeId(0);

/// The number of datagrams after which the client confirms the pieces that have arrived.
const UNTIL_CONFIRMED: usize = 64;

/// The maximum memory for incomplete replies, in bytes. Nodes may fail while they send one.
const MAX_INCOMPLETE: usize = 4 * MAX_CONTENT;

/// Sends a long request, and receives long replies.
pub(super) struct LongRequests {
    cluster: u64,
    max_datagram: usize,
    safe_datagram: usize,
    to: Option<(SocketAddr, FragmentSender)>,
    arrivals: Reassembler,
    /// For the numbers of the lanes.
    random: Rng,
    /// Whether the node that gets the request has answered a greeting with its status.
    old: bool,
    /// The size of the receive buffer of the system, in bytes.
    receive_buffer: usize,
    buffer: Vec<u8>,
}

/// What a datagram was.
pub(super) enum Got {
    /// A part of a long message in either direction.
    Part,
    /// A reply, or the last part of one.
    Reply(NodeId, ClientReply),
    /// Nothing of interest.
    Nothing,
}

impl LongRequests {
    pub(super) fn new(
        cluster: u64,
        max_datagram: usize,
        socket: &ClientSocket,
        seed: u64,
    ) -> LongRequests {
        let mut random = Rng::with_seed(seed);
        LongRequests {
            cluster,
            max_datagram: socket.room(max_datagram),
            safe_datagram: socket.room(SAFE_DATAGRAM),
            to: None,
            arrivals: Reassembler::new(MAX_INCOMPLETE, random.u32(..)),
            random,
            old: false,
            receive_buffer: socket.plain.receive_buffer(),
            buffer: Vec::new(),
        }
    }

    /// Begins to send a request to this address.
    pub(super) fn begin(&mut self, now: Time, to: SocketAddr, content: Bytes) {
        self.old = false;
        if self.to.as_ref().is_none_or(|(address, _)| *address != to) {
            let longest = match to.ip().is_loopback() {
                true => self.max_datagram.max(LOOPBACK_DATAGRAM),
                false => self.max_datagram,
            };
            let lane = FragmentSender::new(longest, self.random.u32(..));
            self.to = Some((to, lane.with_safe_datagram(self.safe_datagram)));
        }
        if let Some((_, lane)) = &mut self.to {
            lane.begin(now, content);
        }
    }

    /// Whether the node is of release 0.1.0, which does not know transfers.
    pub(super) fn is_old(&self) -> bool {
        self.old && self.to.as_ref().is_some_and(|(_, lane)| !lane.is_known())
    }

    /// Sends the pieces that are due. Returns when to call this again.
    pub(super) fn send(&mut self, now: Time, socket: &mut ClientSocket) -> Option<Time> {
        let (to, lane) = self.to.as_mut()?;
        self.buffer
            .resize(self.max_datagram.max(LOOPBACK_DATAGRAM), 0);
        while let Some(packet) = lane.poll(now) {
            if let Ok(datagram) =
                packet
                    .part()
                    .encode(&mut self.buffer, self.cluster, CLIENT, CLIENT)
            {
                let _ = socket.send(datagram, *to);
            }
        }
        lane.due()
    }

    /// Handles a datagram from this address, and those that have arrived after it if it is a piece.
    pub(super) fn receive(
        &mut self,
        now: Time,
        socket: &mut ClientSocket,
        datagram: &[u8],
        from: SocketAddr,
    ) -> Got {
        let mut got = self.take(now, socket, datagram, from);
        if matches!(got, Got::Part) {
            let mut buffer = std::mem::take(&mut self.buffer);
            buffer.resize(MAX_DATAGRAM + 1, 0);
            for _ in 0..UNTIL_CONFIRMED {
                let Some((length, from, _)) = socket.plain.receive_now(&mut buffer) else {
                    break;
                };
                let Ok(Some(datagram)) = socket.open(&mut buffer, length, from) else {
                    continue;
                };
                let next = self.take(now, socket, datagram, from);
                if matches!(next, Got::Reply(..)) {
                    got = next;
                    break;
                }
            }
            self.buffer = buffer;
        }
        let (cluster, buffer) = (self.cluster, &mut self.buffer);
        buffer.resize(MAX_DATAGRAM + 1, 0);
        self.arrivals.confirm(|(id, address), receipt| {
            if let Ok(datagram) = Part::Receipt(receipt).encode(buffer, cluster, CLIENT, id) {
                let _ = socket.send(datagram, address);
            }
        });
        got
    }

    fn take(
        &mut self,
        now: Time,
        socket: &mut ClientSocket,
        datagram: &[u8],
        from: SocketAddr,
    ) -> Got {
        let (id, part) = match decode_part(datagram, self.cluster) {
            Ok(Some((id, CLIENT, part))) => (id, part),
            Ok(None) => {
                if let Ok((id, reply)) = codec::decode_client_reply(datagram, self.cluster) {
                    return Got::Reply(id, reply);
                }
                self.old |= codec::decode_report(datagram, self.cluster).is_ok();
                return Got::Nothing;
            }
            _ => return Got::Nothing,
        };
        if let Part::Greeting { number, length } = part {
            let buffer = u32::try_from(self.receive_buffer).unwrap_or(u32::MAX);
            let reply = Part::GreetingReply {
                number,
                length,
                buffer,
            };
            let mut datagram = [0; 64];
            if let Ok(datagram) = reply.encode(&mut datagram, self.cluster, CLIENT, id) {
                let _ = socket.send(datagram, from);
            }
            return Got::Part;
        }
        let lane = self.to.as_mut().filter(|(address, _)| *address == from);
        match (part, lane) {
            (Part::Piece(piece), _) => match self.arrivals.add(now, (id, from), &piece) {
                Err(_) => Got::Nothing,
                Ok(None) => Got::Part,
                Ok(Some(content)) => match decode_content(content, id, CLIENT) {
                    Ok(Content::Reply(reply)) => Got::Reply(id, reply),
                    _ => Got::Nothing,
                },
            },
            (Part::Receipt(receipt), Some((_, lane))) => {
                lane.on_receipt(now, &receipt);
                Got::Part
            }
            (
                Part::GreetingReply {
                    number,
                    length,
                    buffer,
                },
                Some((_, lane)),
            ) => {
                lane.on_greeting_reply(now, number, length, buffer);
                Got::Part
            }
            _ => Got::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{MAX_LONG, Outcome, Piece, reply_content};

    /// A node fails in the middle of a long answer. The next one sends all of it.
    #[test]
    fn an_unfinished_answer_leaves_room_for_another() {
        let bind = || ClientSocket::bind("127.0.0.1:0".parse().unwrap(), None).unwrap();
        let (mut socket, nodes) = (bind(), [bind(), bind()]);
        let mut long = LongRequests::new(1, SAFE_DATAGRAM, &socket, 1);
        let content = reply_content(&ClientReply {
            client: 1,
            xid: 1,
            outcome: Outcome::Value(vec![7; MAX_LONG].into()),
        });
        let size = 60_000;
        let count = content.len().div_ceil(size);
        let mut buffer = vec![0; MAX_DATAGRAM];
        let mut answered = false;
        for (id, node, pieces) in [(1, &nodes[0], count / 2), (2, &nodes[1], count)] {
            for (index, bytes) in content.chunks(size).take(pieces).enumerate() {
                let piece = Piece {
                    transfer: 1,
                    number: index as u32 + 1,
                    total: content.len() as u32,
                    size: size as u16,
                    index: index as u32,
                    bytes,
                };
                let part = Part::Piece(piece);
                let datagram = part.encode(&mut buffer, 1, NodeId(id), CLIENT).unwrap();
                let from = node.plain.udp.local_addr().unwrap();
                let got = long.receive(Time::ZERO, &mut socket, datagram, from);
                answered |= matches!(got, Got::Reply(..));
            }
        }
        assert!(answered);
    }
}
