//! The socket of a client or of a status query. One thread uses it, so it needs no lock.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::Clock;
use smallvec::SmallVec;

use crate::authentication::{self, Keys, Refused, Tickets};
use crate::client::exchange::outbox::{Outbox, Transmit};
use crate::codec::{NO_NODE, STATUS_DATAGRAM};
use crate::fragment::Packet;
use crate::random;
use crate::socket::batch::{Batch, datagrams_mut};
use crate::socket::{ClientDatagrams, ReceivedBatch, Socket, is_timeout};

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
        let mut answer = Ok(None);
        self.open((&mut buffer[..length], length), from, |payload| {
            answer = payload.map(|it| Some(it.to_vec()));
        });
        Ok(answer)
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
        let Some(keys) = self.keys.as_ref().map(Keys::ring) else {
            return self.send_bytes(datagram, to);
        };
        let header = self.tickets.outgoing(self.clock.now(), to, datagram);
        authentication::seal(&keys, header, datagram, |it| self.send_bytes(it, to))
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

    /// Sends the handshakes and fragments of a large request.
    fn send_parts(&mut self, cluster: u64, packets: Vec<Packet>, to: SocketAddr) {
        let count = packets.iter().map(Packet::count).sum();
        let mut sealing = self.keys.as_ref().and_then(|keys| {
            let headers = self.tickets.reserve(self.clock.now(), to, count)?;
            Some((keys.ring(), headers))
        });
        let lacks_ticket = self.keys.is_some() && sealing.is_none();
        for packet in packets {
            packet.encode((cluster, NO_NODE, NO_NODE), &mut sealing, |batch| {
                if lacks_ticket {
                    batch.datagrams().for_each(|it| drop(self.send(it, to)));
                } else {
                    self.send_batch(batch, to);
                }
            });
        }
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

    /// Passes the payload of each datagram in a received batch to `take`, or why it is refused. If
    /// keys are configured, decrypts the batch in place, and skips the datagrams that only exchange
    /// anti-replay tickets.
    pub(crate) fn open(
        &mut self,
        (bytes, stride): (&mut [u8], usize),
        from: SocketAddr,
        mut take: impl FnMut(Result<&[u8], Refused>),
    ) {
        let count = Batch { bytes, stride }.datagrams().count();
        let datagrams = datagrams_mut(bytes, stride);
        let Some(keys) = self.keys.as_ref().map(Keys::ring) else {
            return datagrams.for_each(|it| take(Ok(it)));
        };
        let mut valid = SmallVec::<_, 1>::with_capacity(count);
        for datagram in datagrams {
            match authentication::open(&keys, datagram) {
                Ok(it) => valid.push(it),
                Err(why) => take(Err(why)),
            }
        }
        self.tickets.admit(self.clock.now(), from, &mut valid);
        for it in &valid {
            let payload = it.finish(&keys, |sealed| self.send_bytes(sealed, from));
            for (datagram, to) in &it.admission.waiting {
                let _ = self.send(datagram, *to);
            }
            payload.transpose().map(&mut take);
        }
    }
}
