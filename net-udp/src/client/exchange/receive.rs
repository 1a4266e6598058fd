//! Handles the datagrams that arrive during a request. Each datagram is decoded immediately, but
//! the exchange reacts only once per [`Burst`] of datagrams, so that one ack covers many fragments.

use std::net::SocketAddr;

use biglock::{NodeId, Time};

use super::{AnswerStart, Destination, Exchange};
use crate::client::exchange::answers::Choice;
use crate::client::exchange::records::Stage;
use crate::codec::{self, ClientReply, Content, Fragment, NO_NODE, Outcome, Part};
use crate::fragment::Source;

/// The kind of a received datagram, with the node that sent it.
pub(in crate::client) enum Arrived {
    /// A complete reply: either a single datagram, or the fragment that completed a large reply.
    Reply(NodeId, ClientReply),
    /// A fragment of a large reply, or the handshake that precedes the fragments.
    PartOfAnswer { from: NodeId, is_too_slow: bool },
    /// A fragment of a reply that is already complete or that the client has declined. `preferred`
    /// is set if the client has just declined it in favour of another node's reply.
    Unwanted {
        from: NodeId,
        preferred: Option<Source>,
    },
    /// An ack for fragments of a large request, or the reply to the handshake that precedes them.
    Ack(NodeId),
    /// An ack or handshake reply from an address that the client is no longer uploading to.
    LateAck(NodeId),
    /// A datagram that is invalid, or irrelevant to the retry policy.
    Other,
}

/// A summary of consecutive datagrams that were read from the socket without blocking in between.
pub(in crate::client) struct Burst {
    /// The datagram that the exchange reacts to: the burst's last complete reply, ack, or fragment
    /// of a wanted reply. If the burst has none of these, its first datagram.
    arrived: Arrived,
    address: SocketAddr,
    /// The sender whose reply the client chose, if it declined a competing reply in this burst.
    preferred_sender: Option<Source>,
    /// A sender whose reply is arriving too slowly to meet the request's deadline.
    slow_sender: Option<NodeId>,
}

impl Arrived {
    fn preferred_sender(&self) -> Option<Source> {
        match *self {
            Arrived::Unwanted { preferred, .. } => preferred,
            _ => None,
        }
    }

    fn slow_sender(&self) -> Option<NodeId> {
        match *self {
            Arrived::PartOfAnswer { from, is_too_slow } => is_too_slow.then_some(from),
            _ => None,
        }
    }
}

impl Burst {
    pub(in crate::client) fn new(arrived: Arrived, address: SocketAddr) -> Burst {
        Burst {
            preferred_sender: arrived.preferred_sender(),
            slow_sender: arrived.slow_sender(),
            arrived,
            address,
        }
    }

    /// Whether a fragmented message is in transit, so more datagrams may be waiting in the socket.
    pub(in crate::client) fn expects_more(&self) -> bool {
        use Arrived::{Ack, PartOfAnswer, Unwanted};
        matches!(self.arrived, PartOfAnswer { .. } | Unwanted { .. } | Ack(_))
    }

    pub(in crate::client) fn add(&mut self, arrived: Arrived, address: SocketAddr) {
        self.preferred_sender = arrived.preferred_sender().or(self.preferred_sender);
        self.slow_sender = arrived.slow_sender().or(self.slow_sender);
        if let Arrived::Reply(..) | Arrived::PartOfAnswer { .. } | Arrived::Ack(_) = arrived {
            (self.arrived, self.address) = (arrived, address);
        }
    }
}

impl Exchange<'_> {
    /// Removes one datagram or one run of fragments from the start of `rest`, and decodes it.
    /// Passes fragments to the reassembler and an ack to the upload. The caller collects the
    /// results in a [`Burst`], and passes that to [`on_burst`](Exchange::on_burst).
    pub(in crate::client) fn on_datagram(
        &mut self,
        now: Time,
        rest: &mut &[&[u8]],
        address: SocketAddr,
    ) -> Arrived {
        let datagram = rest.split_off_first().expect("a datagram is left");
        let cluster = self.client.config.cluster;
        match codec::decode_part(datagram, cluster) {
            Ok(Some((from, NO_NODE, part))) => self.on_part(now, (from, address), part, rest),
            Ok(None) => codec::decode_client_reply(datagram, cluster)
                .map_or(Arrived::Other, |(from, reply)| Arrived::Reply(from, reply)),
            _ => Arrived::Other,
        }
    }

    fn on_part<'a>(
        &mut self,
        now: Time,
        sender @ (from, address): Source,
        part: Part<'a>,
        rest: &mut &[&'a [u8]],
    ) -> Arrived {
        match part {
            Part::Greeting { number, length } => {
                let reply = Part::handshake_reply(number, length, self.client.receive_buffer);
                self.client.outbox.push_part(sender, &reply);
                let is_too_slow = false;
                Arrived::PartOfAnswer { from, is_too_slow }
            }
            Part::Piece(first) => {
                let cluster = self.client.config.cluster;
                let run = codec::decode_run((from, NO_NODE, first), rest, cluster);
                self.on_run(now, sender, &run)
            }
            ack if self.client.upload.goes_to(address) => {
                self.client.upload.on_ack(now, &ack);
                Arrived::Ack(from)
            }
            _ => Arrived::LateAck(from),
        }
    }

    fn on_run(&mut self, now: Time, sender: Source, run: &[Fragment<&[u8]>]) -> Arrived {
        (run.iter()).for_each(|it| self.answers.count(now, it.bytes.len()));
        match self.client.reassembler.add(now, sender, run) {
            Err(_) => Arrived::Other,
            Ok(None) => self.keep_or_decline(now, sender),
            Ok(Some(content)) => {
                self.answers.remove(sender);
                match codec::decode_content(content, sender.0, NO_NODE) {
                    Ok(Content::Reply(reply)) => Arrived::Reply(sender.0, reply),
                    _ => Arrived::Other,
                }
            }
        }
    }

    /// Decides whether the exchange still needs this sender's incomplete reply. If not, declines
    /// the reply so that the sender stops.
    fn keep_or_decline(&mut self, now: Time, sender @ (from, _): Source) -> Arrived {
        let Some(transfer) = self.client.reassembler.incomplete(sender) else {
            let preferred = None;
            return Arrived::Unwanted { from, preferred };
        };
        match self.answers.choose(now, sender, &transfer) {
            Choice::Keep { is_too_slow } => Arrived::PartOfAnswer { from, is_too_slow },
            Choice::Decline { preferred } => {
                self.answers.remove(sender);
                self.client.reassembler.decline(sender);
                Arrived::Unwanted { from, preferred }
            }
        }
    }

    /// Acknowledges the fragments in a burst of datagrams, and updates the state. Returns
    /// the outcome if the burst contains the request's final reply.
    pub(in crate::client) fn on_burst(&mut self, now: Time, burst: Burst) -> Option<Outcome> {
        self.client.send_acks();
        if let Some((node, address)) = burst.preferred_sender
            && self.search.follow_sender(node)
        {
            let address = Some(address);
            self.destination = Destination { node, address };
        }
        if let Some(node) = burst.slow_sender {
            self.search.on_slow_sender(now, node);
        }
        let address = burst.address;
        match burst.arrived {
            Arrived::Reply(from, reply) => {
                self.client.upload.permit_retry();
                if reply.client == self.client.id {
                    return self.on_reply(now, (from, address), reply);
                }
            }
            Arrived::PartOfAnswer { from, .. } => self.on_part_of_answer(now, (from, address)),
            // Even unwanted fragments postpone the next retry, because on a slow link the wanted
            // reply may be queued behind them.
            Arrived::Unwanted { from, .. } => self.search.on_part_of_answer(now, from),
            Arrived::Ack(from) => {
                self.record_ack(now, (from, address));
                self.client.servers.on_part(address);
                self.search.on_progress(now);
            }
            Arrived::LateAck(from) => self.record_ack(now, (from, address)),
            Arrived::Other => {}
        }
        None
    }

    fn on_part_of_answer(&mut self, now: Time, sender @ (from, address): Source) {
        self.records.on_part(now, sender, Stage::Answering);
        self.client.servers.on_part(address);
        // Record when the reply began to arrive. Skip this if the request was sent only once, and
        // to a different node: the fragment then belongs to an earlier request.
        if self.sent > 1 || from == self.search.current() {
            self.answer_begun.get_or_insert(AnswerStart {
                at: now,
                sent: self.sent,
            });
        }
        self.search.on_part_of_answer(now, from);
    }

    /// Records that a node is receiving the request. If the current request is not fragmented, the
    /// ack must be left over from an earlier request, and is ignored.
    fn record_ack(&mut self, now: Time, sender: Source) {
        if self.request.is_long() {
            self.records.on_part(now, sender, Stage::Receiving);
        }
    }
}
