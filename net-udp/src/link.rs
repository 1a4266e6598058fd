//! What the handles and the threads of a transport share, and how they send.

use std::cell::Cell;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use biglock::lock::{Monitor, Section};
use biglock::raft::Body;
use biglock::{Clock, Message, NodeId, Outside, Time};

use super::addresses::Addresses;
use super::config::UdpConfig;
use super::live_counters::LiveCounters;
use super::long_messages::{LongMessages, Packets, is_bulk};
use super::pieces::LOOPBACK_DATAGRAM;
use super::state::{Subject, TransportState};
use super::system::System;
use crate::authentication::{self, Keys, Peers};
use crate::codec::{Frame, MAX_DATAGRAM, Part, SAFE_DATAGRAM, size_of};
use crate::socket::Datagrams;

/// The target of earlier releases, for the filters of users.
const LOG: &str = "biglock_udp::transport";

/// The socket, the settings and the lock of a transport.
pub(super) struct Link {
    pub(super) id: NodeId,
    pub(super) cluster: u64,
    pub(super) socket: Arc<dyn Datagrams>,
    pub(super) system: Arc<dyn System>,
    pub(super) keys: Option<Keys>,
    pub(super) local: SocketAddr,
    /// The maximum length of a datagram to send, and the length that every network carries, in
    /// bytes. The hash of an authenticated datagram is not included.
    pub(super) max_datagram: usize,
    pub(super) safe_datagram: usize,
    /// The size of the receive buffer of the system, in bytes.
    pub(super) receive_buffer: usize,
    pub(super) check_processes: bool,
    pub(super) counts: LiveCounters,
    pub(super) monitor: Arc<Monitor<TransportState>>,
}

/// Provides a buffer of this length, without an allocation per datagram.
pub(super) fn with_buffer(length: usize, body: impl FnOnce(&mut [u8])) {
    thread_local! {
        static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    }
    let mut buffer = BUFFER.take();
    if buffer.len() < length {
        buffer = vec![0; length];
    }
    body(&mut buffer[..length]);
    BUFFER.set(buffer);
}

impl Link {
    /// # Errors
    /// If the system provides no random numbers.
    pub(super) fn new(
        config: UdpConfig,
        socket: Arc<dyn Datagrams>,
        system: Arc<dyn System>,
        clock: Clock,
    ) -> io::Result<Link> {
        let room = |length| authentication::room(config.keys.is_some(), length);
        let (max_datagram, safe_datagram) = (room(config.max_datagram), room(SAFE_DATAGRAM));
        let mut state = TransportState::new(
            Addresses::new(config.id, config.peers).with(config.hosts),
            Peers::new(system.random()?),
            LongMessages::new(max_datagram, safe_datagram, system.random()?),
        );
        if config.keys.as_ref().is_some_and(Keys::has_file) {
            state.lookups.entry(Subject::KeyFile).or_default().due = clock.now() + Keys::INTERVAL;
        }
        Ok(Link {
            id: config.id,
            cluster: config.cluster,
            receive_buffer: socket.receive_buffer(),
            socket,
            system,
            keys: config.keys,
            local: config.listen,
            max_datagram,
            safe_datagram,
            check_processes: config.check_processes,
            counts: LiveCounters::default(),
            monitor: Arc::new(Monitor::with_clock(state, clock)),
        })
    }

    /// Runs a critical section, and then frees the long messages that it has discarded.
    #[track_caller]
    pub(super) fn enter<R>(
        &self,
        outside: &mut Outside,
        name: &'static str,
        body: impl FnOnce(&mut Section<'_, TransportState>) -> R,
    ) -> R {
        let (result, _discarded) = self.monitor.enter(outside, name, |state| {
            (body(state), std::mem::take(&mut state.long.discarded))
        });
        result
    }

    pub(super) fn now(&self) -> Time {
        self.monitor.clock().now()
    }

    /// Sends a datagram. With keys, it may have to wait for a ticket of its receiver.
    pub(super) fn send(
        &self,
        outside: &mut Outside,
        datagram: &[u8],
        to: SocketAddr,
    ) -> io::Result<()> {
        let keys = self.keys.as_ref();
        if keys.is_none() && !self.local.ip().is_unspecified() {
            return self.socket.send(datagram, to, None);
        }
        let (header, own) = self.enter(outside, "address a datagram", |state| {
            let now = state.now();
            let header = keys.map(|_| state.peers.outgoing(now, to, datagram));
            (header, state.reply_addresses.get(&to).copied())
        });
        let send = |bytes: &[u8]| self.socket.send(bytes, to, own);
        match keys.zip(header) {
            Some((keys, header)) => authentication::seal(keys, header, datagram, send),
            None => send(datagram),
        }
    }

    /// Sends those of the messages that are addressed to `to`, in as few datagrams as possible.
    pub(super) fn send_messages(
        &self,
        outside: &mut Outside,
        buffer: &mut [u8],
        to: NodeId,
        messages: &[Message],
    ) {
        let mine = || messages.iter().filter(|message| message.to == to);
        let route = self.enter(outside, "find a node", |state| {
            let (address, stranger) = (state.addresses.find(to)?, state.addresses.stranger(to));
            let is_old = state.long.is_old(state.now(), to);
            Some((address, stranger, is_old, state.long.is_busy(to)))
        });
        let Some((address, stranger, is_old, mut is_busy)) = route else {
            mine().for_each(|message| self.not_sent(message, &"no known address of the receiver"));
            return;
        };
        // A longer datagram may not arrive, and only the pieces of a message are confirmed.
        let longest = match is_old {
            true => self.max_datagram,
            false => self.max_datagram.min(self.safe_datagram),
        };
        let Ok(mut frame) = Frame::new(&mut buffer[..longest], self.cluster, self.id, to) else {
            return;
        };
        for message in mine() {
            tracing::trace!(target: LOG, node = self.id.0, %message, "sending");
            if let (Body::Introduction(_), Some(stranger)) = (&message.body, stranger) {
                // It tells the members of another cluster that they have a wrong address.
                self.send_whole(outside, message, stranger);
            }
            // Entries must not overtake the ones before them.
            let follows = is_busy && is_bulk(message);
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
            is_busy = true;
            let message = message.clone();
            self.enter(outside, "queue a long message", |state| {
                let now = state.now();
                state.long.add(now, address, message);
            });
        }
        self.flush(outside, &mut frame, address);
    }

    /// Sends the messages of the frame, and clears it.
    fn flush(&self, outside: &mut Outside, frame: &mut Frame<'_>, to: SocketAddr) {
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

    /// Sends a part of a long message. If the system refuses it, it counts as lost.
    pub(super) fn send_part(
        &self,
        outside: &mut Outside,
        part: &Part<'_>,
        to: NodeId,
        address: SocketAddr,
    ) {
        with_buffer(self.max_datagram.max(LOOPBACK_DATAGRAM), |buffer| {
            let sent = part
                .encode(buffer, self.cluster, self.id, to)
                .map_err(io::Error::other)
                .and_then(|datagram| self.send(outside, datagram, address));
            if let Err(error) = sent {
                tracing::debug!(
                    target: LOG, node = self.id.0, to = %address, %error, "part not sent"
                );
            }
        });
    }

    /// Sends these parts of long messages, and further ones until it has sent `enough`.
    pub(super) fn send_packets(&self, outside: &mut Outside, mut packets: Packets, enough: usize) {
        let mut sent = 0;
        while !packets.is_empty() {
            for (to, address, packet) in &packets {
                self.send_part(outside, &packet.part(), to.id(), *address);
            }
            sent += packets.len();
            packets = self.enter(outside, "finish sending", |state| {
                let now = state.now();
                state.long.sent(now, sent < enough)
            });
        }
    }

    /// Sends a message to a node of release 0.1.0 that is longer than `max_datagram`. It contains
    /// an entry that was accepted by a leader with a higher limit. A follower without this entry
    /// cannot receive any later one, so the entry must be sent. Every node accepts datagrams up to
    /// the length that UDP supports.
    pub(super) fn send_whole(&self, outside: &mut Outside, message: &Message, to: SocketAddr) {
        let mut buffer = vec![0; MAX_DATAGRAM];
        let Ok(mut frame) = Frame::new(&mut buffer, self.cluster, self.id, message.to) else {
            return;
        };
        if let Err(why) = frame.push(message) {
            return self.not_sent(message, &why);
        }
        let warns = frame.bytes().len() > self.max_datagram
            && self.enter(outside, "record a long datagram", |state| {
                !std::mem::replace(&mut state.sent_too_long, true)
            });
        if warns {
            tracing::warn!(
                target: LOG,
                node = self.id.0,
                bytes = frame.bytes().len(),
                max_datagram = self.max_datagram,
                "sent an entry in a datagram longer than max_datagram, because a leader with a \
                 higher limit accepted it: set the same max_datagram on all nodes"
            );
        }
        self.flush(outside, &mut frame, to);
    }

    fn not_sent(&self, message: &Message, why: &dyn std::fmt::Display) {
        self.counts.not_sent.add(1);
        tracing::debug!(target: LOG, node = self.id.0, %message, %why, "not sent");
    }

    /// Sends an empty datagram to this socket, which wakes the receiver. It can be lost if the
    /// buffer is full, but then another datagram wakes the receiver; or because of a firewall or a
    /// changed address.
    pub(super) fn wake_receiver(&self) {
        let mut to = self.local;
        // A datagram cannot be sent to the unspecified address, but a socket that listens there
        // receives datagrams to the loopback address.
        match to.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => to.set_ip(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(ip) if ip.is_unspecified() => to.set_ip(Ipv6Addr::LOCALHOST.into()),
            _ => {}
        }
        let _ = self.socket.send(&[], to, None);
    }
}
