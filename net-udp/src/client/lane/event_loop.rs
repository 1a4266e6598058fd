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

/// A burst ends, and its fragments are acknowledged, once it has more than this many datagrams.
const UNTIL_ACK: usize = 64;

/// A lane's I/O resources: the socket and its clock, the receive buffer and the host names.
pub(super) struct Io {
    pub(super) socket: AnySocket,
    unread: Unread,
    pub(super) names: HostNames,
}

impl Io {
    pub(super) fn new(socket: AnySocket, names: HostNames) -> Io {
        Io {
            socket,
            unread: Unread::new(),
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
        let (clock, mut now, mut count) = (self.socket.clock.clone(), None, 0);
        let mut burst: Option<Burst> = None;
        loop {
            let wait = burst.is_none().then_some(wait);
            let next = self.unread.read(&mut self.socket, wait, |rest, from| {
                let (now, before) = (*now.get_or_insert_with(|| clock.now()), rest.len());
                let arrived = exchange.on_datagram(now, rest, from);
                count += before - rest.len();
                match &mut burst {
                    Some(burst) => burst.add(arrived, from),
                    None => burst = Some(Burst::new(arrived, from)),
                }
            });
            if next.is_none() || count > UNTIL_ACK || !burst.as_ref()?.expects_more() {
                return burst;
            }
            // Send any queued handshake reply right away, because the node uses it to measure the
            // round-trip time.
            self.socket.flush(exchange.outbox());
        }
    }

    /// Waits for one datagram outside a request, and returns its payload.
    pub(super) fn receive_one(&mut self, wait: Duration) -> Option<Vec<u8>> {
        // No request would use these reports, and unread ones take up the receive buffer.
        while self.socket.next_closed_port().is_some() {}
        let first = |rest: &mut &[&[u8]], _| rest.split_off_first().map(|it| it.to_vec());
        self.unread.read(&mut self.socket, Some(wait), first)?
    }

    pub(super) fn now(&self) -> Time {
        self.socket.clock.now()
    }
}
