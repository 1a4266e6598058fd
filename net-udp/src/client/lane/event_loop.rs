//! The I/O loop of a lane. It connects an [`Exchange`], which makes all decisions, to the socket,
//! the clock and the DNS resolver.

use std::time::Duration;

use biglock::{Outside, Time};

use super::Callers;
use super::host_names::HostNames;
use super::socket::AnySocket;
use super::unread::Unread;
use crate::client::exchange::{Burst, End, Exchange};
use crate::client::shared::Shared;

/// The minimum read timeout to set on the socket.
const SHORTEST_WAIT: Duration = Duration::from_millis(1);

/// The maximum number of extra datagrams to read in one burst before acknowledging their fragments.
const UNTIL_ACK: usize = 64;

/// A lane's I/O resources: the socket and its clock, the receive buffer and the host names.
pub(super) struct Io {
    pub(super) socket: AnySocket,
    unread: Unread,
    /// The decrypted payload of the latest datagram.
    payload: Vec<u8>,
    pub(super) names: HostNames,
}

impl Io {
    pub(super) fn new(socket: AnySocket, names: HostNames) -> Io {
        Io {
            socket,
            unread: Unread::new(),
            payload: Vec::new(),
            names,
        }
    }

    /// Drives `exchange` until it ends. Each iteration sends the queued datagrams, and passes one
    /// event to it: a closed port, a retry timeout, or a burst of received datagrams.
    pub(super) fn run(
        &mut self,
        shared: &Shared,
        outside: &mut Outside,
        exchange: &mut Exchange<'_>,
        callers: &dyn Callers,
    ) -> End {
        loop {
            // Without a majority, the choice of the cluster takes a while. If it ended with each
            // request, a client whose callers give up sooner could never connect.
            if callers.have_given_up() && !exchange.is_about_to_choose() {
                return self.await_last_reply(exchange);
            }
            if exchange.is_choosing() {
                (self.names).look_up(shared, outside, exchange.servers(), Duration::ZERO);
            }
            if let Some(end) = exchange.advance(self.now()) {
                return end;
            }
            self.socket.flush(exchange.outbox());
            let now = self.now();
            if let Some(address) = self.socket.next_closed_port() {
                exchange.on_closed_port(now, address);
            } else if exchange.is_reply_late(now) {
                if exchange.needs_lookups(now) {
                    self.names.hurry();
                }
                (self.names).look_up(shared, outside, exchange.servers(), Duration::ZERO);
                exchange.on_late_reply(now);
            } else {
                let wait = exchange.prepare_wait(now).since(now).max(SHORTEST_WAIT);
                self.socket.flush(exchange.outbox());
                if let Some(burst) = self.receive(exchange, wait)
                    && let Some(outcome) = exchange.on_burst(self.now(), burst)
                {
                    return End::Answered(outcome);
                }
            }
        }
    }

    /// Ends a request that nobody awaits. Later commands may be waiting until its commands can no
    /// longer run, and the reply is the quickest proof of that. So this still listens while the
    /// reply is due, but sends no further attempt or fragment.
    fn await_last_reply(&mut self, exchange: &mut Exchange<'_>) -> End {
        while let Some(wait) = exchange.wait_for_last_reply(self.now()) {
            if let Some(address) = self.socket.next_closed_port() {
                exchange.on_closed_port(self.now(), address);
            } else if let Some(burst) = self.receive(exchange, wait.max(SHORTEST_WAIT))
                && let Some(outcome) = exchange.on_burst(self.now(), burst)
            {
                return End::Answered(outcome);
            }
            self.socket.flush(exchange.outbox());
        }
        End::GivenUp
    }

    /// Waits for a datagram. If it belongs to a fragmented message, also reads the datagrams that
    /// are already waiting in the socket, so that one ack covers them all.
    fn receive(&mut self, exchange: &mut Exchange<'_>, wait: Duration) -> Option<Burst> {
        let Io {
            socket,
            unread,
            payload,
            ..
        } = self;
        let (datagram, from) = unread.next_or(|buffer| socket.receive(buffer, wait))?;
        let datagram = socket.open(datagram, from, payload).ok()??;
        let now = socket.clock.now();
        let mut burst = Burst::new(exchange.on_datagram(now, datagram, from), from);
        for _ in 0..UNTIL_ACK {
            if !burst.expects_more() {
                break;
            }
            // Send any queued handshake reply right away, because the node uses it to measure the
            // round-trip time.
            socket.flush(exchange.outbox());
            let next = unread.next_or(|buffer| socket.plain.receive_batch_now(buffer));
            let Some((datagram, from)) = next else {
                break;
            };
            if let Ok(Some(datagram)) = socket.open(datagram, from, payload) {
                burst.add(exchange.on_datagram(now, datagram, from), from);
            }
        }
        Some(burst)
    }

    /// Waits for one datagram outside a request, and returns its payload.
    pub(super) fn receive_one(&mut self, wait: Duration) -> Option<&[u8]> {
        let socket = &mut self.socket;
        // No request would use these reports, and unread ones take up the receive buffer.
        while socket.next_closed_port().is_some() {}
        let (datagram, from) = self.unread.next_or(|buffer| socket.receive(buffer, wait))?;
        socket.open(datagram, from, &mut self.payload).ok()?
    }

    pub(super) fn now(&self) -> Time {
        self.socket.clock.now()
    }
}
