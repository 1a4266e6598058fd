//! The receiver thread. It also processes what it receives, as far as the node does not use other
//! threads.

use std::io;
use std::io::ErrorKind::{ConnectionRefused, ConnectionReset, Interrupted, TimedOut, WouldBlock};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use biglock::lock::look_briefly;
use biglock::raft::Body;
use biglock::{Inbox, Message, NodeId, Outside, Time};
use fastrand::u32 as random;

use super::Link;
use super::addresses::Addresses;
use super::client_requests::{Batch, ClientRequests};
use super::long_messages::To;
use super::pieces::{Arrivals, Source};
use super::possible_terms::term_is_possible;
use crate::authentication::RENEW;
use crate::codec::{
    self, AnyAsk, ClientRequest, Content, Details, Invalid, MAX_DATAGRAM, Part, Receipt, Report,
    Request, STATUS_DATAGRAM,
};
use crate::socket::Socket;

/// The maximum memory for incomplete messages of nodes, and for those of clients, in bytes.
const MAX_INCOMPLETE: usize = 64 << 20;

/// The maximum number of datagrams that are processed before the clients' commands are proposed
/// together. With 16 clients or more, this doubles their throughput.
const MAX_BATCH: usize = 64;

/// Datagrams that follow each other within this time make the receiver look for the next one for a
/// moment before it sleeps. Waking a thread takes up to half of it.
const SOON: Duration = Duration::from_micros(100);

/// Received requests and messages that are processed in batches.
struct Taken {
    /// Commands of clients, to be proposed together.
    batch: Batch,
    /// Messages with log entries, to be processed in one critical section.
    entries: Vec<Message>,
    /// The length of the datagrams that contained these messages. It is limited to that of two
    /// datagrams, because the lock is held while they are processed.
    bytes: usize,
    /// Incomplete long messages of nodes and of clients.
    from_nodes: Arrivals,
    from_clients: Arrivals,
    /// Whether the latest datagram belongs to an election, so that another one follows soon.
    election: bool,
}

pub(super) struct Receiver {
    link: Arc<Link>,
    addresses: Arc<Addresses>,
    client_requests: Arc<ClientRequests>,
    inbox: Inbox,
}

impl Receiver {
    pub(super) fn new(
        link: Arc<Link>,
        addresses: Arc<Addresses>,
        client_requests: ClientRequests,
        inbox: Inbox,
    ) -> Receiver {
        Receiver {
            link,
            addresses,
            client_requests: Arc::new(client_requests),
            inbox,
        }
    }

    /// Receives until the transport is stopped. The stop flag is checked directly after each return
    /// from the system, so every wake-up after the flag was set ends this loop.
    /// [`RECEIVE_TIMEOUT`](super::RECEIVE_TIMEOUT) limits the time between two checks.
    pub(super) fn run(self) {
        let mut outside = Outside::claim("receiver");
        // One byte more than the longest datagram, because the system silently truncates a datagram
        // that does not fit.
        let mut buffer = vec![0; MAX_DATAGRAM + 1];
        let mut taken = Taken {
            batch: Batch::new(),
            entries: Vec::new(),
            bytes: 0,
            from_nodes: Arrivals::new(MAX_INCOMPLETE, random(..)),
            from_clients: Arrivals::new(MAX_INCOMPLETE, random(..)),
            election: false,
        };
        let mut failures = 0;
        let (mut renewed, mut soon) = (None, false);
        loop {
            self.renew_tickets(&mut renewed);
            let begin = self.link.clock.now();
            soon |= std::mem::take(&mut taken.election);
            let received = self.receive(&mut buffer, soon);
            soon = self.link.clock.now().since(begin) < SOON;
            if self.link.stopping() {
                return;
            }
            match received {
                Ok((length, from)) => {
                    failures = 0;
                    self.take(&mut outside, &mut buffer, length, from, &mut taken);
                    // Do not delay the first message by checking for more datagrams: usually there
                    // are none.
                    self.deliver_entries(&mut outside, &mut taken);
                    self.drain(&mut outside, &mut buffer, &mut taken);
                    self.confirm(&mut taken);
                    self.deliver_entries(&mut outside, &mut taken);
                    let batch = &mut taken.batch;
                    self.client_requests
                        .propose(&self.inbox, &mut outside, batch);
                    // The wake-up datagram may have been one of these.
                    if self.link.stopping() {
                        return;
                    }
                }
                // A timeout, which has two names on different systems, or a signal.
                Err(error) if matches!(error.kind(), WouldBlock | TimedOut | Interrupted) => {
                    let now = self.link.clock.now();
                    taken.from_nodes.forget_idle(now);
                    taken.from_clients.forget_idle(now);
                }
                Err(error) => {
                    self.link.counts.receive_errors.add_one();
                    tracing::debug!(node = self.link.id.0, %error, "cannot receive");
                    pause(&error, &mut failures);
                }
            }
        }
    }

    /// Waits for the next datagram. If it is expected soon, looks for it for a moment first.
    fn receive(&self, buffer: &mut [u8], soon: bool) -> io::Result<(usize, SocketAddr)> {
        let socket = &self.link.socket;
        // `drain` has just looked, so the threads that this one has woken run first.
        let mut is_first = true;
        let look = || match std::mem::take(&mut is_first) {
            true => None,
            false => socket.receive_now(buffer),
        };
        if soon
            && Socket::RECEIVES_NOW
            && let Some(received) = look_briefly(look)
        {
            return Ok(received);
        }
        socket.receive(buffer)
    }

    /// Sends new tickets to the other nodes, if it is time. So they can send at once when they need
    /// to, for example in an election.
    fn renew_tickets(&self, renewed: &mut Option<Time>) {
        let socket = &self.link.socket;
        if !socket.is_authenticated() {
            return;
        }
        let now = self.link.clock.now();
        if renewed.is_none_or(|renewed| now >= renewed + RENEW) {
            *renewed = Some(now);
            for address in self.addresses.others() {
                let _ = socket.send(&[], address);
            }
        }
    }

    /// Processes the datagrams that have already arrived, up to a limit, without waiting for more.
    /// Commands of clients that arrive together share a critical section, a disk write and a
    /// message. So do messages with log entries, and their reply.
    fn drain(&self, outside: &mut Outside, buffer: &mut [u8], taken: &mut Taken) {
        for _ in 0..MAX_BATCH {
            let Some((length, from)) = self.link.socket.receive_now(buffer) else {
                return;
            };
            if self.link.stopping() {
                return;
            }
            self.take(outside, buffer, length, from, taken);
            if taken.bytes > MAX_DATAGRAM {
                self.deliver_entries(outside, taken);
            }
        }
    }

    /// Checks, decodes and processes one datagram.
    fn take(
        &self,
        outside: &mut Outside,
        buffer: &mut [u8],
        length: usize,
        from: SocketAddr,
        taken: &mut Taken,
    ) {
        let datagram = match self.link.socket.open(buffer, length, from) {
            Ok(Some(datagram)) => datagram,
            Ok(None) => return,
            Err(why) => {
                self.link.counts.refused(why);
                tracing::debug!(node = self.link.id.0, %from, ?why, "refused a datagram");
                return;
            }
        };
        let handled = match codec::decode_part(datagram, self.link.cluster) {
            Ok(None) => self.take_whole(outside, datagram, from, taken),
            Ok(Some((sender, to, part))) => {
                self.take_part(outside, (sender, from), to, &part, taken)
            }
            Err(why) => Err(why),
        };
        if let Err(why) = handled {
            self.link.counts.dropped(why);
            tracing::debug!(node = self.link.id.0, %from, %why, "dropped a datagram");
        }
    }

    /// Processes a datagram with whole messages.
    fn take_whole(
        &self,
        outside: &mut Outside,
        datagram: &[u8],
        from: SocketAddr,
        taken: &mut Taken,
    ) -> Result<(), Invalid> {
        let cluster = self.link.cluster;
        if let Ok(report) = codec::decode_report(datagram, cluster) {
            self.link.long.on_report(&self.link, report.status.id);
            return Ok(());
        }
        if let Some(request) = codec::decode_client_request(datagram, cluster)? {
            let long_reply = codec::accepts_long_reply(datagram);
            self.serve(outside, request, from, long_reply, taken);
            return Ok(());
        }
        match codec::decode_request(datagram, cluster)? {
            Request::Messages(messages) => {
                taken.bytes += datagram.len();
                let (sender, to) = (messages.from, messages.to);
                self.deliver(outside, sender, to, messages, from, taken)?;
            }
            Request::Status => {
                self.link.counts.status_requests.add_one();
                // The report includes their effect.
                self.deliver_entries(outside, taken);
                match codec::asks_for_details(datagram) {
                    true => self.report_details(outside, from),
                    false => self.report(outside, from),
                }
            }
            // Handled above.
            Request::Client(_) => {}
        }
        Ok(())
    }

    /// Processes a request of a client.
    fn serve(
        &self,
        outside: &mut Outside,
        request: ClientRequest<AnyAsk>,
        from: SocketAddr,
        long_reply: bool,
        taken: &mut Taken,
    ) {
        self.link.counts.client_requests.add_one();
        // This may call user code, which must not delay a reply to the leader.
        self.deliver_entries(outside, taken);
        let (inbox, batch) = (&self.inbox, &mut taken.batch);
        self.client_requests
            .handle(inbox, outside, request, from, long_reply, batch);
    }

    /// Processes a part of a long message.
    fn take_part(
        &self,
        outside: &mut Outside,
        from: Source,
        to: NodeId,
        part: &Part<'_>,
        taken: &mut Taken,
    ) -> Result<(), Invalid> {
        let link = &*self.link;
        if from.0 == link.id {
            return Err(Invalid::Stranger);
        }
        // A client may not know the id of the node at this address.
        if to != link.id && (from.0, to) != (NodeId(0), NodeId(0)) {
            return Err(Invalid::Misaddressed);
        }
        let sender = To::sender(from.0, from.1);
        let piece = match part {
            &Part::Greeting { number, length } => {
                let buffer = u32::try_from(link.receive_buffer).unwrap_or(u32::MAX);
                let reply = Part::GreetingReply {
                    number,
                    length,
                    buffer,
                };
                link.send_part(&reply, from.0, from.1);
                return Ok(());
            }
            &Part::GreetingReply {
                number,
                length,
                buffer,
            } => {
                link.long
                    .on_greeting_reply(link, sender, number, length, buffer);
                return Ok(());
            }
            Part::Receipt(receipt) => {
                link.long.on_receipt(link, sender, receipt);
                return Ok(());
            }
            Part::Piece(piece) => piece,
        };
        let arrivals = match sender {
            To::Node(_) => &mut taken.from_nodes,
            To::Client(_) => &mut taken.from_clients,
        };
        let Some(content) = arrivals.add(link.clock.now(), from, piece)? else {
            return Ok(());
        };
        // The sender need not wait until the message is processed.
        self.confirm(taken);
        match codec::decode_content(content, from.0, to)? {
            Content::Messages(messages) => {
                let messages = messages.into_iter().map(Ok);
                self.deliver(outside, from.0, to, messages, from.1, taken)?;
            }
            Content::Request(request) if from.0 == NodeId(0) => {
                self.serve(outside, request, from.1, true, taken);
            }
            Content::Request(_) | Content::Reply(_) => return Err(Invalid::Kind),
        }
        self.deliver_entries(outside, taken);
        Ok(())
    }

    /// Confirms the pieces that have arrived since the last call.
    fn confirm(&self, taken: &mut Taken) {
        for arrivals in [&mut taken.from_nodes, &mut taken.from_clients] {
            arrivals.confirm(|(id, address), receipt: Receipt<&[u8]>| {
                self.link.send_part(&Part::Receipt(receipt), id, address);
            });
        }
    }

    /// Passes the messages of a datagram to the node in their order, up to the first invalid one.
    /// Messages with log entries are collected until
    /// [`deliver_entries`](Receiver::deliver_entries), or until a message without entries.
    fn deliver(
        &self,
        outside: &mut Outside,
        sender: NodeId,
        to: NodeId,
        messages: impl Iterator<Item = Result<Message, Invalid>>,
        from: SocketAddr,
        taken: &mut Taken,
    ) -> Result<(), Invalid> {
        let me = self.link.id;
        // "Servers process incoming RPC requests without consulting their current configurations"
        // (section 6). So any sender is accepted, except ids that no other node can have.
        if sender == me || sender == NodeId(0) {
            return Err(Invalid::Stranger);
        }
        if to != me {
            return Err(Invalid::Misaddressed);
        }
        for message in messages {
            let message = message?;
            if !term_is_possible(message.term) {
                return Err(Invalid::Malformed);
            }
            // Only after a valid message.
            self.addresses.received_from(sender, from);
            tracing::trace!(node = me.0, from = sender.0, %message, "received");
            taken.election = is_of_election(&message);
            match message.body.request() {
                Body::AppendEntries { entries, .. } if !entries.is_empty() => {
                    taken.entries.push(message);
                }
                _ => {
                    self.deliver_entries(outside, taken);
                    self.hand_over(outside, [message]);
                }
            }
        }
        Ok(())
    }

    fn deliver_entries(&self, outside: &mut Outside, taken: &mut Taken) {
        taken.bytes = 0;
        if !taken.entries.is_empty() {
            let entries = std::mem::take(&mut taken.entries);
            self.hand_over(outside, entries);
        }
    }

    /// Passes messages to the node. Without keys, their sender is not proven, and the node drops
    /// those that no correct node can have sent.
    fn hand_over(
        &self,
        outside: &mut Outside,
        messages: impl IntoIterator<Item = Message, IntoIter: ExactSizeIterator>,
    ) {
        let (link, messages) = (&*self.link, messages.into_iter());
        let all = messages.len() as u64;
        let mut dropped = 0;
        if link.socket.is_authenticated() {
            self.inbox.deliver_all(outside, messages.collect());
        } else {
            let (many, why) = self.inbox.deliver_unproven(outside, messages);
            dropped = many as u64;
            if let Some(why) = why {
                tracing::debug!(node = link.id.0, why, "dropped a contradictory message");
                if !link.contradicted.swap(true, Ordering::Relaxed) {
                    tracing::warn!(
                        node = link.id.0,
                        why,
                        "dropped a message that no correct node can have sent: it was altered, or \
                         the data of two clusters is mixed"
                    );
                }
            }
        }
        link.counts.delivered.add(all - dropped);
        link.counts.contradictory(dropped);
    }

    /// Sends the node's status to `asker`. The answer is not longer than the request.
    fn report(&self, outside: &mut Outside, asker: SocketAddr) {
        let status = self.inbox.status(outside);
        let threads = self.inbox.threads();
        let threads = threads
            .iter()
            .map(|of| format!("{} {}", of.thread, of.activity));
        let report = Report::new(status, self.link.counts.snapshot(), threads);
        let (mut buffer, socket) = ([0; STATUS_DATAGRAM], &self.link.socket);
        let encoded = codec::encode_report(&mut buffer, self.link.cluster, &report);
        let length = encoded.map(<[u8]>::len).map_err(io::Error::other);
        let sent = length.and_then(|mut length| {
            if socket.is_authenticated() {
                length = codec::add_authentication(&mut buffer, length, &report.counters);
            }
            socket.send(&buffer[..length], asker)
        });
        if let Err(error) = sent {
            tracing::debug!(node = self.link.id.0, %asker, %error, "status not sent");
        }
    }

    /// Sends the details of the node's status to `asker`. The answer is not longer than the
    /// request.
    fn report_details(&self, outside: &mut Outside, asker: SocketAddr) {
        let node = self.inbox.node();
        let details = Details::new(node.status(outside).details, node.metrics(outside));
        let (link, mut buffer) = (&*self.link, [0; STATUS_DATAGRAM]);
        let sent = codec::encode_details(&mut buffer, link.cluster, link.id, &details)
            .map_err(io::Error::other)
            .and_then(|datagram| link.socket.send(datagram, asker));
        if let Err(error) = sent {
            tracing::debug!(node = link.id.0, %asker, %error, "status details not sent");
        }
    }
}

/// Whether another message of an election follows soon: after a pre-vote the vote, and after a vote
/// the first message of the leader.
fn is_of_election(message: &Message) -> bool {
    matches!(
        message.body.request(),
        Body::PreVote { .. }
            | Body::PreVoteReply { .. }
            | Body::RequestVote { .. }
            | Body::VoteReply { .. }
    )
}

/// Keeps a socket that fails permanently from using a whole core: pauses increasingly long, until
/// the transport is stopped.
fn pause(error: &io::Error, failures: &mut u32) {
    // On some systems, this error reports that an earlier datagram could not be delivered. The next
    // call succeeds.
    if matches!(error.kind(), ConnectionRefused | ConnectionReset) {
        return;
    }
    *failures = (*failures + 1).min(10);
    thread::park_timeout(Duration::from_millis(1 << *failures));
}
