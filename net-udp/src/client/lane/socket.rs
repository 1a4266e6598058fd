//! The socket of a client or of a status query. One thread uses it, so it needs no lock.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::Clock;

use crate::authentication::{self, Keys, Refused, Tickets};
use crate::client::exchange::outbox::{Outbox, Transmit};
use crate::codec::{NO_NODE, STATUS_DATAGRAM};
use crate::fragment::Packet;
use crate::random;
use crate::socket::batch::Batch;
use crate::socket::{ClientDatagrams, ReceivedBatch, Socket, is_timeout, with_joiner};

/// A socket that encrypts and authenticates datagrams if keys are configured.
pub(crate) struct ClientSocket<S: ?Sized = Socket> {
    pub(crate) plain: Box<S>,
    pub(crate) clock: Clock,
    keys: Option<Keys>,
    tickets: Tickets,
    is_connected: bool,
    /// Whether a send or receive has failed, in which case the OS may have queued ICMP "port
    /// unreachable" errors for `next_closed_port` to read.
    has_failed: bool,
}

/// A client socket behind a trait object, so that model checks can substitute a fake.
pub(crate) type AnySocket = ClientSocket<dyn ClientDatagrams>;

impl ClientSocket {
    pub(crate) fn bind(address: SocketAddr, keys: Option<&Keys>) -> io::Result<ClientSocket> {
        let plain = Box::new(Socket::bind(address)?);
        let tickets = Tickets::new(random::number()?, random::salt(random::number)?);
        Ok(ClientSocket::over(plain, Clock::monotonic(), keys, tickets))
    }

    /// A socket that accepts only datagrams from `to`, and reports an error if no process listens
    /// there.
    pub(crate) fn connect(
        from: SocketAddr,
        to: SocketAddr,
        keys: Option<&Keys>,
    ) -> io::Result<Self> {
        let mut socket = ClientSocket::bind(from, keys)?;
        socket.is_connected = true;
        socket.plain.udp.connect(to)?;
        Ok(socket)
    }

    /// Receives a datagram on a connected socket, and [opens](ClientSocket::open) it.
    pub(crate) fn receive_answer(
        &mut self,
        from: SocketAddr,
    ) -> io::Result<Result<Option<Vec<u8>>, Refused>> {
        let buffer = &mut [0; STATUS_DATAGRAM + 1];
        let length = match self.plain.udp.recv(buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(Ok(None)),
            received => received?,
        };
        let payload = &mut Vec::new();
        let answer = self.open(&buffer[..length], from, payload);
        Ok(answer.map(|content| content.map(Vec::from)))
    }
}

impl<S: ClientDatagrams + ?Sized> ClientSocket<S> {
    pub(crate) fn over(plain: Box<S>, clock: Clock, keys: Option<&Keys>, tickets: Tickets) -> Self {
        ClientSocket {
            plain,
            clock,
            keys: keys.cloned(),
            tickets,
            is_connected: false,
            has_failed: false,
        }
    }

    /// Takes the next address for which the OS has reported a closed port, if there is one.
    pub(crate) fn next_closed_port(&mut self) -> Option<SocketAddr> {
        let closed = self.has_failed.then(|| self.plain.next_closed_port());
        self.has_failed = closed.flatten().is_some();
        closed.flatten()
    }

    /// Waits up to `wait` for a batch of datagrams. Returns `None` early if the OS [reports a
    /// closed port](Socket::report_closed_ports).
    pub(crate) fn receive(&mut self, buffer: &mut [u8], wait: Duration) -> Option<ReceivedBatch> {
        let received = self.plain.receive_batch_within(buffer, wait);
        self.has_failed |= received.as_ref().is_err_and(|error| !is_timeout(error));
        received.ok()
    }

    /// Sends a datagram. With authentication, the datagram may be held back until the receiver has
    /// issued a ticket, the token that protects against replays.
    pub(crate) fn send(&mut self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
        self.seal(datagram, to, |socket, bytes| socket.send_bytes(bytes, to))
    }

    /// Reloads the key file if that is due. This may block, so `send` leaves it to its callers, of
    /// which the failure detector must not wait.
    pub(crate) fn refresh_keys(&self) {
        self.keys.iter().for_each(Keys::reload_if_stale);
    }

    /// Sends everything in the outbox. A send error is treated like a lost datagram.
    pub(crate) fn flush(&mut self, outbox: &mut Outbox) {
        self.refresh_keys();
        let cluster = outbox.cluster;
        for (to, transmit) in outbox.drain() {
            match transmit {
                Transmit::Datagram(datagram) => drop(self.send(&datagram, to)),
                Transmit::Parts(packets) => self.send_parts(cluster, packets, to),
            }
        }
    }

    /// Sends the fragments of a large request in as few GSO batches as possible.
    fn send_parts(&mut self, cluster: u64, packets: Vec<Packet>, to: SocketAddr) {
        with_joiner(|buffer, joiner| {
            for mut packet in packets {
                let may_join = packet.may_join();
                if let Ok(datagram) = packet.part().encode(buffer, cluster, NO_NODE, NO_NODE) {
                    self.seal(datagram, to, |socket, bytes| {
                        joiner.push(bytes, may_join, |batch| socket.send_batch(batch, to));
                    });
                }
            }
            joiner.flush(|batch| self.send_batch(batch, to));
        });
    }

    /// Sends the datagrams as one GSO batch, and falls back to sending them one by one if that
    /// fails. Errors in the fallback are treated like lost datagrams.
    pub(crate) fn send_batch(&mut self, batch: Batch<'_>, to: SocketAddr) {
        if batch.has_several() {
            match self.plain.send_batch(batch, to, None) {
                Ok(()) => return,
                // The error may mean that an earlier datagram hit a closed port, so check that
                // later.
                Err(error) => self.has_failed |= error.kind() != io::ErrorKind::Unsupported,
            }
        }
        for datagram in batch.datagrams() {
            let _ = self.send_bytes(datagram, to);
        }
    }

    fn seal<R>(
        &mut self,
        datagram: &[u8],
        to: SocketAddr,
        send: impl FnOnce(&mut Self, &[u8]) -> R,
    ) -> R {
        let Some(keys) = self.keys.as_ref().map(Keys::ring) else {
            return send(self, datagram);
        };
        let header = self.tickets.outgoing(self.clock.now(), to, datagram);
        authentication::seal(&keys, header, datagram, |sealed| send(self, sealed))
    }

    /// Sends `bytes` as one datagram, without adding authentication.
    fn send_bytes(&mut self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        if self.is_connected {
            self.plain.send_connected(bytes, to)
        } else {
            // A send can fail with a pending ICMP error caused by an earlier datagram. The current
            // datagram is not sent in that case, so try once more.
            self.plain.send(bytes, to, None).or_else(|_| {
                self.has_failed = true;
                self.plain.send(bytes, to, None)
            })
        }
    }

    /// Returns the payload of a received datagram. If keys are configured, decrypts it into
    /// `payload`. Returns `None` if the datagram only belongs to the handshake that exchanges
    /// anti-replay tickets.
    pub(crate) fn open<'b>(
        &mut self,
        datagram: &'b [u8],
        from: SocketAddr,
        payload: &'b mut Vec<u8>,
    ) -> Result<Option<&'b [u8]>, Refused> {
        let Some(keys) = self.keys.as_ref().map(Keys::ring) else {
            return Ok(Some(datagram));
        };
        payload.clear();
        let header = authentication::open(&keys, datagram, payload)?;
        let admission = (self.tickets).incoming(self.clock.now(), from, header, payload);
        let answer = |sealed: &[u8]| self.send_bytes(sealed, from);
        let content = admission.finish(&keys, &header, payload, answer);
        for (datagram, to) in &admission.waiting {
            let _ = self.send(datagram, *to);
        }
        content
    }
}
