//! The socket of a client or of a status query. One thread uses it, so it needs no lock.

use std::io;
use std::net::SocketAddr;

use biglock::Clock;

use crate::authentication::{self, Keys, Refused, Tickets};
use crate::random;
use crate::socket::{Datagrams, Socket};

/// A socket that authenticates datagrams if there are keys.
pub(crate) struct ClientSocket {
    pub(crate) plain: Socket,
    pub(super) clock: Clock,
    keys: Option<Keys>,
    tickets: Tickets,
    is_connected: bool,
}

impl ClientSocket {
    pub(crate) fn bind(address: SocketAddr, keys: Option<&Keys>) -> io::Result<ClientSocket> {
        Ok(ClientSocket {
            plain: Socket::bind(address)?,
            clock: Clock::monotonic(),
            keys: keys.cloned(),
            tickets: Tickets::new(keys.map_or(Ok(0), |_| random::number())?),
            is_connected: false,
        })
    }

    /// From now on, the system accepts only datagrams from this address, and reports an error if no
    /// process listens there.
    pub(super) fn connect(&mut self, to: SocketAddr) -> io::Result<()> {
        self.is_connected = true;
        self.plain.udp.connect(to)
    }

    /// How many bytes of a datagram of this length can be used.
    pub(super) fn room(&self, length: usize) -> usize {
        authentication::room(self.keys.is_some(), length)
    }

    /// Sends a datagram. With keys, it may have to wait for a ticket of its receiver.
    pub(crate) fn send(&mut self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
        let Some(keys) = &self.keys else {
            return self.send_plain(datagram, to);
        };
        let header = self.tickets.outgoing(self.clock.now(), to, datagram);
        authentication::seal(keys, header, datagram, |sealed| self.send_plain(sealed, to))
    }

    fn send_plain(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        match self.is_connected {
            // Some systems refuse an address on a connected socket.
            true => self.plain.udp.send(bytes).map(drop),
            false => self.plain.send(bytes, to, None),
        }
    }

    /// The content of a received datagram of this length. `None` if it only concerned tickets.
    pub(crate) fn open<'b>(
        &mut self,
        buffer: &'b mut [u8],
        length: usize,
        from: SocketAddr,
    ) -> Result<Option<&'b [u8]>, Refused> {
        let Some(keys) = &self.keys else {
            return Ok(Some(&buffer[..length]));
        };
        let (header, content) = authentication::check(keys, &buffer[..length])?;
        let now = self.clock.now();
        let taken = self.tickets.incoming(now, from, header, content);
        taken.send_answer(keys, |sealed| self.send_plain(sealed, from));
        for (datagram, to) in &taken.waiting {
            let _ = self.send(datagram, *to);
        }
        taken.content(header, buffer, length)
    }
}
