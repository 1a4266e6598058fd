//! The I/O loop of a lane. It connects a [`Call`], which makes all decisions, to the socket, the
//! clock and the DNS resolver.

use std::time::Duration;

use biglock::{Outside, Time};

use super::Callers;
use super::host_names::HostNames;
use super::socket::AnySocket;
use super::unread::Unread;
use crate::client::call::{Burst, Call, End};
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

    /// Drives `call` until it ends. Each iteration sends the queued datagrams, and passes one event
    /// to the call: a closed port, a retry timeout, or a burst of received datagrams.
    pub(super) fn run(
        &mut self,
        shared: &Shared,
        outside: &mut Outside,
        call: &mut Call<'_>,
        callers: &dyn Callers,
    ) -> End {
        loop {
            // Without a majority, the choice of the cluster takes a while. If it ended with each
            // call, a client whose callers give up sooner could never connect.
            if callers.have_given_up() && !call.is_about_to_choose() {
                return self.await_last_reply(call);
            }
            if call.is_choosing() {
                (self.names).look_up(shared, outside, call.servers(), Duration::ZERO);
            }
            if let Some(end) = call.advance(self.now()) {
                return end;
            }
            self.socket.flush(call.outbox());
            let now = self.now();
            if let Some(address) = self.socket.next_closed_port() {
                call.on_closed_port(now, address);
            } else if call.is_reply_late(now) {
                if call.needs_lookups(now) {
                    self.names.hurry();
                }
                (self.names).look_up(shared, outside, call.servers(), Duration::ZERO);
                call.on_late_reply(now);
            } else {
                let wait = call.prepare_wait(now).since(now).max(SHORTEST_WAIT);
                self.socket.flush(call.outbox());
                if let Some(burst) = self.receive(call, wait)
                    && let Some(outcome) = call.on_burst(self.now(), burst)
                {
                    return End::Answered(outcome);
                }
            }
        }
    }

    /// Ends a request that nobody awaits. Later commands may be waiting until its commands can no
    /// longer run, and the reply is the quickest proof of that. So this still listens while the
    /// reply is due, but sends no further attempt or fragment.
    fn await_last_reply(&mut self, call: &mut Call<'_>) -> End {
        while let Some(wait) = call.wait_for_last_reply(self.now()) {
            if let Some(burst) = self.receive(call, wait.max(SHORTEST_WAIT))
                && let Some(outcome) = call.on_burst(self.now(), burst)
            {
                return End::Answered(outcome);
            }
            self.socket.flush(call.outbox());
        }
        End::GivenUp
    }

    /// Waits for a datagram. If it belongs to a fragmented message, also reads the datagrams that
    /// are already waiting in the socket, so that one ack covers them all.
    fn receive(&mut self, call: &mut Call<'_>, wait: Duration) -> Option<Burst> {
        let Io {
            socket,
            unread,
            payload,
            ..
        } = self;
        let (datagram, from) = unread.next_or(|buffer| socket.receive(buffer, wait))?;
        let datagram = socket.open(datagram, from, payload).ok()??;
        let now = socket.clock.now();
        let mut burst = Burst::new(call.on_datagram(now, datagram, from), from);
        for _ in 0..UNTIL_ACK {
            if !burst.expects_more() {
                break;
            }
            // Send any queued handshake reply right away, because the node uses it to measure the
            // round-trip time.
            socket.flush(call.outbox());
            let next = unread.next_or(|buffer| socket.plain.receive_batch_now(buffer));
            let Some((datagram, from)) = next else {
                break;
            };
            if let Ok(Some(datagram)) = socket.open(datagram, from, payload) {
                burst.add(call.on_datagram(now, datagram, from), from);
            }
        }
        Some(burst)
    }

    /// Waits for one datagram outside a call, and returns its payload.
    pub(super) fn receive_one(&mut self, wait: Duration) -> Option<&[u8]> {
        let socket = &mut self.socket;
        // No call would use these reports, and unread ones take up the receive buffer.
        while socket.next_closed_port().is_some() {}
        let (datagram, from) = self.unread.next_or(|buffer| socket.receive(buffer, wait))?;
        socket.open(datagram, from, &mut self.payload).ok()?
    }

    pub(super) fn now(&self) -> Time {
        self.socket.clock.now()
    }
}
