//! What the handles and the threads of a transport share, and how they send. This code runs outside
//! the lock, except for the closures that it passes to [`Link::enter`].

pub(crate) mod counters;
pub(crate) mod probe;
pub(crate) mod system;
pub(crate) mod wiring;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};

use biglock::codec::TooLong;
use biglock::lock::{Monitor, Section};
use biglock::raft::Body;
use biglock::{Message, NodeId, Outside, Time};
use smallvec::SmallVec;

use crate::authentication::tickets::Header;
use crate::authentication::{self, Keys};
use crate::codec::{Frame, MAX_DATAGRAM, Part, SAFE_DATAGRAM, size_of};
use crate::compat::log_targets::TRANSPORT as LOG;
use crate::fragment::{Packet, Source};
use crate::locked_state::long_messages::{Packets, To};
use crate::locked_state::reply_addresses::Origin;
use crate::locked_state::{Destination, TransportState};
use crate::peers::Sending;
use crate::socket::batch::Batch;
use crate::socket::{Datagrams, own_address, with_buffer, with_joiner};
use counters::LiveCounters;
use system::System;

/// The socket, the settings and the lock of a transport.
pub(crate) struct Link {
    pub(crate) id: NodeId,
    pub(crate) cluster: u64,
    /// The state owns it until the transport stops.
    pub(crate) socket: Weak<dyn Datagrams>,
    pub(crate) system: Arc<dyn System>,
    pub(crate) keys: Option<Keys>,
    pub(crate) local: SocketAddr,
    /// The maximum length of a datagram to send, and the length that every network carries, in
    /// bytes. The hash of an authenticated datagram is not included.
    pub(crate) max_datagram: usize,
    pub(crate) safe_datagram: usize,
    /// The size of the receive buffer of the system, in bytes.
    pub(crate) receive_buffer: usize,
    pub(crate) check_processes: bool,
    pub(crate) counts: LiveCounters,
    pub(crate) patience: wiring::Patience,
    pub(crate) monitor: Arc<Monitor<TransportState>>,
}

impl Link {
    /// Runs a critical section, and then frees the long messages that it has discarded.
    #[track_caller]
    pub(crate) fn enter<R>(
        &self,
        outside: &mut Outside,
        name: &'static str,
        body: impl FnOnce(&mut Section<'_, TransportState>) -> R,
    ) -> R {
        let mut _discarded = None;
        self.monitor.enter(outside, name, |state| {
            let result = body(state);
            if !state.long.discarded.is_empty() {
                _discarded = Some(std::mem::take(&mut state.long.discarded));
            }
            result
        })
    }

    pub(crate) fn socket(&self) -> io::Result<Arc<dyn Datagrams>> {
        (self.socket.upgrade()).ok_or(io::ErrorKind::NotConnected.into())
    }

    pub(crate) fn now(&self) -> Time {
        self.monitor.clock().now()
    }

    /// Sends a datagram. With keys, it may have to wait for a ticket of its receiver.
    pub(crate) fn send(
        &self,
        outside: &mut Outside,
        datagram: &[u8],
        to: SocketAddr,
    ) -> io::Result<()> {
        let (header, own) = self.address(outside, datagram, to);
        self.seal(header, datagram, |bytes| {
            self.socket()?.send(bytes, to, own)
        })
    }

    /// The header of a datagram if there are keys, and its source if the socket has several.
    fn address(
        &self,
        outside: &mut Outside,
        datagram: &[u8],
        to: SocketAddr,
    ) -> (Option<Header>, Option<IpAddr>) {
        let keys = self.keys.as_ref();
        if keys.is_none() && !self.local.ip().is_unspecified() {
            return (None, None);
        }
        self.enter(outside, "address a datagram", |state| {
            let now = state.now();
            let header = keys.map(|_| state.tickets.outgoing(now, to, datagram));
            (header, state.reply_address(to))
        })
    }

    fn seal<R>(&self, header: Option<Header>, datagram: &[u8], send: impl FnOnce(&[u8]) -> R) -> R {
        match self.keys.as_ref().zip(header) {
            Some((keys, header)) => authentication::seal(keys, header, datagram, send),
            None => send(datagram),
        }
    }

    /// Sends a datagram, unless it could not be encoded.
    pub(crate) fn send_encoded(
        &self,
        outside: &mut Outside,
        datagram: Result<&[u8], TooLong>,
        to: SocketAddr,
    ) -> io::Result<()> {
        self.send(outside, datagram.map_err(io::Error::other)?, to)
    }

    /// Sends a reply from the address that its request was sent to, unless it could not be encoded.
    pub(crate) fn send_reply(
        &self,
        outside: &mut Outside,
        datagram: Result<&[u8], TooLong>,
        request: Origin,
    ) -> io::Result<()> {
        let datagram = datagram.map_err(io::Error::other)?;
        let (header, _) = self.address(outside, datagram, request.sender);
        self.seal(header, datagram, |bytes| {
            self.socket()?.send(bytes, request.sender, request.own)
        })
    }

    /// Sends messages to their nodes. One section finds all of these.
    pub(crate) fn send_messages(&self, outside: &mut Outside, messages: &[Message]) {
        let mut receivers = SmallVec::<[_; 4]>::new();
        let mut missing = Vec::new();
        self.enter(outside, "find the nodes", |state| {
            let now = state.now();
            for (first, Message { to, .. }) in messages.iter().enumerate() {
                if receivers.iter().all(|(known, _, _)| known != to) {
                    let rest = &messages[first..];
                    let destination = state.destination(now, *to, rest);
                    if destination.is_none() && state.lacks_address(now, *to) {
                        missing.push(*to);
                    }
                    receivers.push((*to, rest, destination));
                }
            }
        });
        for member in missing {
            self.warn_of_missing_address(outside, member);
        }
        with_buffer(self.max_datagram, |buffer| {
            for (to, messages, destination) in &mut receivers {
                self.send_to_node(outside, buffer, (*to, destination.as_mut()), messages);
            }
        });
    }

    /// Sends those of the messages that are addressed to `to`, in as few datagrams as possible.
    fn send_to_node(
        &self,
        outside: &mut Outside,
        buffer: &mut [u8],
        (to, destination): (NodeId, Option<&mut Destination>),
        messages: &[Message],
    ) {
        let mine = || messages.iter().filter(|message| message.to == to);
        let Some(&mut Destination {
            address,
            unknown,
            sending,
            is_old,
            ref mut queue_summary,
        }) = destination
        else {
            mine().for_each(|message| self.not_sent(message, &"no known address of the receiver"));
            return;
        };
        if !self.may_send(outside, to, sending) {
            mine().for_each(|message| self.not_sent(message, &"the receiver does not answer"));
            return;
        }
        // A longer datagram may not arrive, and only the fragments of a message are confirmed.
        let longest = if is_old {
            self.max_datagram
        } else {
            self.max_datagram.min(self.safe_datagram)
        };
        let Ok(mut frame) = Frame::new(&mut buffer[..longest], self.cluster, self.id, to) else {
            return;
        };
        for message in mine() {
            tracing::trace!(target: LOG, node = self.id.0, %message, "sending");
            if let (Body::Introduction(_), Some(unknown)) = (&message.body, unknown) {
                // It shows the members of another cluster that they have a wrong address.
                self.send_whole(outside, message, unknown);
            }
            // Entries must not overtake the ones before them.
            let follows = queue_summary.holds_back(message);
            if !follows && frame.push(message).is_ok() {
                continue;
            }
            self.flush(outside, &mut frame, address);
            if !follows && frame.push(message).is_ok() {
                continue;
            }
            if is_old && !follows && size_of(message) < MAX_DATAGRAM {
                self.send_whole(outside, message, address);
                continue;
            }
            queue_summary.add(message);
            let message = message.clone();
            self.enter(outside, "queue a long message", |state| {
                state.long.add(address, message);
            });
        }
        self.flush(outside, &mut frame, address);
    }

    /// Keeps half of the send buffer for the nodes that answer.
    fn may_send(&self, outside: &mut Outside, to: NodeId, sending: Sending) -> bool {
        if sending == Sending::IfThereIsRoom
            && self.socket().is_ok_and(|socket| socket.is_congested())
        {
            self.enter(outside, "throttle a silent node", |state| {
                let now = state.now();
                state.contacts.throttle(now, to);
            });
            return false;
        }
        sending != Sending::Throttled
    }

    /// Sends the messages of the frame, and clears it.
    pub(crate) fn flush(&self, outside: &mut Outside, frame: &mut Frame<'_>, to: SocketAddr) {
        let messages = frame.messages() as u64;
        if messages == 0 {
            return;
        }
        match self.send(outside, frame.bytes(), to) {
            Ok(()) => self.counts.sent.add(messages),
            Err(error) => {
                self.counts.not_sent.add(messages);
                tracing::debug!(target: LOG, node = self.id.0, %to, messages, %error, "not sent");
            }
        }
        frame.clear();
    }

    /// Sends an ack or a handshake reply. If the system refuses it, it counts as lost.
    pub(crate) fn send_part(&self, outside: &mut Outside, part: &Part<'_>, (id, to): Source) {
        with_buffer(SAFE_DATAGRAM, |buffer| {
            let encoded = part.encode(buffer, self.cluster, self.id, id);
            if let Err(error) = self.send_encoded(outside, encoded, to) {
                tracing::debug!(target: LOG, node = self.id.0, %to, %error, "part not sent");
            }
        });
    }

    /// Sends these parts of long messages, and further ones until it has sent `enough`.
    pub(crate) fn send_packets(&self, outside: &mut Outside, mut packets: Packets, enough: usize) {
        let mut sent = 0;
        while !packets.is_empty() {
            sent += packets.len();
            for run in packets.chunk_by_mut(|a, b| a.1 == b.1) {
                self.send_joined(outside, run[0].1, run);
            }
            packets = self.enter(outside, "finish sending", |state| {
                let now = state.now();
                state.long.sent(now, sent < enough)
            });
        }
    }

    /// Sends parts to one address, in as few batches as possible.
    fn send_joined(
        &self,
        outside: &mut Outside,
        to: SocketAddr,
        packets: &mut [(To, SocketAddr, Packet)],
    ) {
        with_joiner(|buffer, joiner| {
            let (mut header, mut own) = (None, None);
            for (position, (receiver, _, packet)) in packets.iter_mut().enumerate() {
                let (may_join, part) = (packet.may_join(), packet.part());
                let Ok(datagram) = part.encode(buffer, self.cluster, self.id, receiver.id()) else {
                    continue;
                };
                if position == 0 || self.keys.is_some() {
                    (header, own) = self.address(outside, datagram, to);
                }
                self.seal(header, datagram, |bytes| {
                    joiner.push(bytes, may_join, |batch| self.send_batch(batch, to, own));
                });
            }
            joiner.flush(|batch| self.send_batch(batch, to, own));
        });
    }

    /// Sends the datagrams together, or else singly. One that is still refused counts as lost.
    fn send_batch(&self, batch: Batch<'_>, to: SocketAddr, own: Option<IpAddr>) {
        let Ok(socket) = self.socket() else { return };
        if batch.has_several() && socket.send_batch(batch, to, own).is_ok() {
            return;
        }
        for datagram in batch.datagrams() {
            if let Err(error) = socket.send(datagram, to, own) {
                tracing::debug!(target: LOG, node = self.id.0, %to, %error, "part not sent");
            }
        }
    }

    #[cold]
    pub(crate) fn not_sent(&self, message: &Message, why: &dyn std::fmt::Display) {
        self.counts.not_sent.add(1);
        tracing::debug!(target: LOG, node = self.id.0, %message, %why, "not sent");
    }

    /// Sends an empty datagram to this socket, which wakes the receiver. It can be lost if the
    /// buffer is full, but then another datagram wakes the receiver; or because of a firewall or a
    /// changed address.
    pub(crate) fn wake_receiver(&self) {
        let _ = self
            .socket()
            .map(|socket| socket.send(&[], own_address(self.local), None));
    }
}
