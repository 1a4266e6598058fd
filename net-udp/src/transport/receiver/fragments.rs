//! Handles the datagrams of fragmented messages: reassembles fragments, acknowledges them, and
//! passes the peers' acks to the sending side.

use std::net::IpAddr;

use biglock::lock::Section;
use biglock::{NodeId, Outside};

use super::Receiver;
use super::backlog::Arrival;
use crate::codec::{self, Content, Fragment, Invalid, NO_NODE, Part};
use crate::fragment::Source;
use crate::locked_state::TransportState;
use crate::locked_state::long_messages::To;
use crate::locked_state::reply_addresses::Origin;

/// After an ack opens the congestion window, the receiver thread sends about this many fragments
/// itself. It leaves the rest to the sender thread, so that it can return to receiving.
const BY_RECEIVER: usize = 64;

impl Receiver {
    /// Processes a fragment, an ack, a handshake or a handshake reply. A fragment takes those that
    /// continue it from `rest`, the following datagrams of its batch.
    pub(super) fn take_part<'a>(
        &mut self,
        outside: &mut Outside,
        from: Source,
        own: Option<IpAddr>,
        to: NodeId,
        part: Part<'a>,
        rest: &mut &[&'a [u8]],
    ) -> Result<(), Invalid> {
        self.expects_more = true;
        let link = &*self.link;
        if from.0 == link.id {
            return Err(Invalid::Stranger);
        }
        // A client may not know our node ID, so it is allowed to address us as `NO_NODE`.
        if to != link.id && (from.0, to) != (NO_NODE, NO_NODE) {
            return Err(Invalid::Misaddressed);
        }
        let sender = To::sender(from.0, from.1);
        let on_reply = |state: &mut Section<'_, TransportState>| {
            let now = state.now();
            state.long.on_reply(now, sender, &part)
        };
        let (packets, arrived) = match part {
            Part::Piece(first) => {
                let run = codec::decode_run((from.0, to, first), rest, link.cluster);
                return self.take_run(outside, from, own, to, &run);
            }
            Part::Greeting { number, length } => {
                let reply = Part::handshake_reply(number, length, link.receive_buffer);
                link.send_part(outside, &reply, from);
                return Ok(());
            }
            Part::GreetingReply { .. } => link.enter(outside, "handle a handshake reply", on_reply),
            Part::Receipt(_) => link.enter(outside, "handle an ack", on_reply),
        };
        link.counts.sent.add(arrived as u64);
        link.send_packets(outside, packets, BY_RECEIVER);
        Ok(())
    }

    /// Stores a run of fragments, and processes their message if that is complete.
    fn take_run(
        &mut self,
        outside: &mut Outside,
        from: Source,
        own: Option<IpAddr>,
        to: NodeId,
        run: &[Fragment<&[u8]>],
    ) -> Result<(), Invalid> {
        let reassembler = match from.0 {
            NO_NODE => &mut self.from_clients,
            _ => &mut self.from_nodes,
        };
        let Some(content) = reassembler.add(self.link.now(), from, run)? else {
            return Ok(());
        };
        // Ack before processing the message, so that the sender can continue meanwhile.
        self.send_acks(outside);
        let length = content.len();
        match codec::decode_content(content, from.0, to)? {
            Content::Messages(messages) => {
                self.deliver_from(outside, from, to, messages.into_iter().map(Ok))?;
            }
            Content::Request(request) if from.0 == NO_NODE => {
                let arrival = Arrival {
                    is_fragmented: request.ask.batch_len().is_none(),
                    request: request.into(),
                    from: Origin {
                        sender: from.1,
                        own,
                    },
                    long_reply: true,
                    ticket: self.ticket,
                    length,
                };
                self.serve_or_queue(outside, arrival);
            }
            Content::Request(_) | Content::Reply(_) => return Err(Invalid::Kind),
        }
        self.deliver_entries(outside);
        Ok(())
    }

    /// Acknowledges the fragments that have arrived since the last call.
    pub(super) fn send_acks(&mut self, outside: &mut Outside) {
        for reassembler in [&mut self.from_nodes, &mut self.from_clients] {
            reassembler.send_acks(|to, ack| self.link.send_part(outside, ack, to));
        }
    }
}
