//! Sends the long replies of a scripted node with the shipped sender.

use biglock::Time;
use biglock_udp::codec::{self, ClientReply, Outcome, Part, SAFE_DATAGRAM};
use biglock_udp::internals::{FragmentSender, Packet};

pub struct Sender {
    fragments: FragmentSender,
    /// The number of the latest reply.
    xid: u64,
    /// How many further copies of its first fragment are lost.
    lost_beginnings: u32,
    /// Whether it may have a datagram before its next timeout.
    is_ready: bool,
}

impl Sender {
    pub fn new(node: u64) -> Sender {
        Sender {
            fragments: FragmentSender::new(SAFE_DATAGRAM, SAFE_DATAGRAM, node as u32)
                .for_remote_client(),
            xid: 0,
            lost_beginnings: 0,
            is_ready: false,
        }
    }

    /// Whether the reply with this number is on its way.
    pub fn answers(&self, xid: u64) -> bool {
        self.xid == xid && self.fragments.is_busy()
    }

    /// Begins to send this reply, unless it is on its way.
    pub fn begin(&mut self, now: Time, reply: &ClientReply) {
        self.permit_handshake();
        if !self.answers(reply.xid) {
            (self.xid, self.lost_beginnings) = (reply.xid, 0);
            let content = codec::reply_content(reply);
            self.fragments.begin(now, content.into());
        }
    }

    /// Answers an earlier call, unless a later one has its answer.
    pub fn begin_leftover(
        &mut self,
        now: Time,
        (client, xid): (u64, u64),
        length: usize,
        loses_beginning: bool,
    ) {
        let reply = ClientReply {
            client,
            xid,
            outcome: Outcome::Value(vec![7; length].into()),
        };
        if self.xid < xid {
            self.begin(now, &reply);
            self.lost_beginnings = loses_beginning.into();
        }
    }

    pub fn permit_handshake(&mut self) {
        self.fragments.permit_handshake();
        self.is_ready = true;
    }

    pub fn on_reply(&mut self, now: Time, reply: &Part<'_>) {
        self.fragments.on_reply(now, reply);
        self.is_ready = true;
    }

    pub fn due(&self) -> Option<Time> {
        self.is_ready.then_some(Time::ZERO).or(self.fragments.due())
    }

    pub fn take_packets(&mut self, now: Time) -> Vec<Packet> {
        self.is_ready = false;
        self.fragments.give_up(now);
        let mut packets = Vec::new();
        while let Some(packet) = self.fragments.poll(now) {
            match packet {
                Packet::Fragment { fragment, .. }
                    if fragment.index == 0 && self.lost_beginnings > 0 =>
                {
                    self.lost_beginnings -= 1;
                }
                packet => packets.push(packet),
            }
        }
        packets
    }
}
