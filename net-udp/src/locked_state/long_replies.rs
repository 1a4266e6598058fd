//! The replies to clients that are longer than a datagram. A plain value without a socket.
//!
//! A node may send thousands at once, so no operation visits a client that has nothing due.
//!
//! The source address of a request may be forged. So until a client has answered a handshake, it
//! gets one for each of its requests, and nothing else of a long reply.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use biglock::Time;

use super::long_messages::{Discarded, Packets, To, take_packets};
use super::reply_addresses::Origin;
use super::requests::RequestId;
use crate::codec::Part;
use crate::fragment::{FragmentSender, SenderFactory};
use crate::joined::Joined;

/// The maximum size of the replies that are being sent, in bytes.
const MAX_BYTES: usize = 128 << 20;

/// The number of clients without a reply whose paths are kept. Others need a new handshake.
const MAX_IDLE: usize = 4096;

/// The number of clients whose datagrams are taken together. With more, a fragment would time out
/// before it has left, and entries for other nodes would wait as long.
const CLIENTS_AT_ONCE: usize = 4;

/// The long replies to all clients. Each client has one at a time.
#[derive(Default)]
pub(super) struct LongReplies {
    to: BTreeMap<SocketAddr, Box<Client>>,
    /// The clients with a reply, by the time when each is due, and the others by their last use.
    busy: BTreeSet<(Time, SocketAddr)>,
    idle: BTreeSet<(Time, SocketAddr)>,
    /// The size of all replies.
    bytes: usize,
}

struct Client {
    sender: FragmentSender,
    /// The request whose reply is being sent, and that reply.
    reply: Option<(RequestId, Joined)>,
    /// Since when `sender` may have a datagram before its next timeout.
    ready: Option<Time>,
    used: Time,
    /// The local address that the request was sent to.
    own: Option<IpAddr>,
}

impl LongReplies {
    /// Begins a reply, unless it is on its way. Returns false, and does nothing, without room.
    pub(super) fn begin(
        &mut self,
        now: Time,
        (origin, id): (Origin, RequestId),
        content: &Joined,
        senders: &mut SenderFactory,
        discarded: &mut Discarded,
    ) -> bool {
        let address = origin.sender;
        let replaced = self.to.get(&address).map_or(0, |client| client.bytes());
        if self.bytes - replaced + content.len() > MAX_BYTES {
            return false;
        }
        let new = || Box::new(Client::new(senders.for_client(address), now));
        self.to.entry(address).or_insert_with(new);
        self.change(address, |client| {
            (client.used, client.own) = (now, origin.own);
            client.sender.permit_handshake();
            if !client.answers(id) {
                client.end(discarded);
                (client.reply, client.ready) = (Some((id, content.clone())), Some(now));
                client.sender.begin_joined(now, content.clone());
            }
        });
        true
    }

    pub(super) fn reply_address(&self, client: SocketAddr) -> Option<IpAddr> {
        self.to.get(&client)?.own
    }

    /// Whether the reply to this request is on its way to this address.
    pub(super) fn answers(&self, address: SocketAddr, id: RequestId) -> bool {
        self.to.get(&address).is_some_and(|to| to.answers(id))
    }

    pub(super) fn permit_handshake(&mut self, address: SocketAddr) {
        self.change(address, |client| client.sender.permit_handshake());
    }

    /// Handles a handshake reply or an ack.
    pub(super) fn on_reply(
        &mut self,
        now: Time,
        address: SocketAddr,
        reply: &Part<'_>,
        discarded: &mut Discarded,
    ) {
        self.change(address, |client| {
            // A client that is due already keeps its place.
            client.ready = Some(client.due().map_or(now, |due| due.min(now)));
            if client.sender.on_reply(now, reply) {
                client.end(discarded);
            }
        });
    }

    /// Adds the next datagrams of the clients that have been due the longest. Abandons the reply to
    /// a silent one, which repeats its request if that matters.
    pub(super) fn poll(&mut self, now: Time, packets: &mut Packets, discarded: &mut Discarded) {
        let due = self.busy.iter().take_while(|(due, _)| *due <= now);
        for address in Vec::from_iter(due.map(|(_, address)| *address).take(CLIENTS_AT_ONCE)) {
            self.change(address, |client| {
                if client.sender.give_up(now) {
                    client.end(discarded);
                }
                let to = (To::Client(address), address);
                client.ready = take_packets(now, &mut client.sender, to, packets).then_some(now);
            });
        }
    }

    /// When to call [`poll`](LongReplies::poll). `None` if no reply is being sent.
    pub(super) fn due(&self) -> Option<Time> {
        self.busy.first().map(|(due, _)| *due)
    }

    pub(super) fn check(&self) -> Result<(), &'static str> {
        for (&address, client) in &self.to {
            if client.sender.is_busy() != client.reply.is_some() {
                return Err("the content of a reply is kept exactly while it is sent");
            }
            let is_listed = match client.due() {
                Some(due) => self.busy.contains(&(due, address)),
                None => self.idle.contains(&(client.used, address)),
            };
            if !is_listed {
                return Err("each client is listed at its time");
            }
        }
        let bytes = self.to.values().map(|client| client.bytes()).sum();
        if (self.bytes, self.busy.len() + self.idle.len()) != (bytes, self.to.len()) {
            return Err("each client and its reply are counted once");
        }
        Ok(())
    }

    /// Changes a client, if it is known, and keeps the lists and the size up to date.
    fn change(&mut self, address: SocketAddr, change: impl FnOnce(&mut Client)) {
        let Some(client) = self.to.get_mut(&address) else {
            return;
        };
        match client.due() {
            Some(due) => self.busy.remove(&(due, address)),
            None => self.idle.remove(&(client.used, address)),
        };
        self.bytes -= client.bytes();
        change(client);
        self.bytes += client.bytes();
        match client.due() {
            Some(due) => self.busy.insert((due, address)),
            None => self.idle.insert((client.used, address)),
        };
        if self.idle.len() > MAX_IDLE
            && let Some((_, oldest)) = self.idle.pop_first()
        {
            self.to.remove(&oldest);
        }
    }
}

impl Client {
    fn new(sender: FragmentSender, now: Time) -> Client {
        Client {
            sender,
            reply: None,
            ready: None,
            used: now,
            own: None,
        }
    }

    fn answers(&self, id: RequestId) -> bool {
        matches!(self.reply, Some((current, _)) if current == id)
    }

    fn bytes(&self) -> usize {
        self.reply.as_ref().map_or(0, |(_, content)| content.len())
    }

    fn due(&self) -> Option<Time> {
        let due = self.sender.due()?.min(self.sender.ack_deadline()?);
        Some(self.ready.unwrap_or(due))
    }

    /// Ends the transfer, so that a late ack for it cannot confirm the next reply.
    fn end(&mut self, discarded: &mut Discarded) {
        self.sender.cancel();
        discarded.extend(self.reply.take().map(|(_, content)| (Vec::new(), content)));
    }
}

#[cfg(test)]
mod tests;
