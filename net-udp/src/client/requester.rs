//! The input and output of a client. One loop runs each [`Call`], and decides nothing itself.

use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Time};
use fastrand::Rng;

use super::call::{Burst, Call, End};
use super::config::ClientConfig;
use super::error::{ClientError, LastResponse};
use super::host_names::HostNames;
use super::search::Target;
use super::servers::Servers;
use super::socket::AnySocket;
use super::state::ClientState;
use super::system::{ClientSystem, is_of_another_machine};
use super::unread::Unread;
use crate::authentication::Keys;
use crate::codec::{AnyAsk, Outcome};

/// The shortest timeout of the socket.
const SHORTEST_WAIT: Duration = Duration::from_millis(1);

/// The number of datagrams after which the client acknowledges the fragments that have arrived.
const UNTIL_ACK: usize = 64;

/// Runs the calls of one client, one at a time.
pub(super) struct Requester {
    state: ClientState,
    io: Io,
    /// When the key file was read.
    keys_read: Time,
}

/// The socket with its clock, and the resolver.
struct Io {
    socket: AnySocket,
    unread: Unread,
    names: HostNames,
}

impl Requester {
    pub(super) fn new(config: ClientConfig, system: ClientSystem) -> Requester {
        let (mut random, keys) = (Rng::with_seed(system.seed), config.keys.as_ref());
        let socket = AnySocket::over(system.socket, system.clock, keys, random.u64(..));
        let servers = Servers::new(&config, system.local, is_of_another_machine);
        let names = HostNames::new(&config, system.local, system.lookups);
        Requester {
            state: ClientState::new(config, servers, socket.plain.receive_buffer(), random),
            io: Io {
                socket,
                unread: Unread::new(),
                names,
            },
            keys_read: Time::ZERO,
        }
    }

    /// Repeats a request until there is a final answer, or until the deadline.
    pub(super) fn request(
        &mut self,
        ask: AnyAsk,
        target: Target,
        until: Time,
    ) -> Result<Outcome, ClientError> {
        if until <= self.now() {
            return Err(self.state.timed_out(LastResponse::NotSent, false));
        }
        self.read_key_file();
        let Requester { state, io, .. } = self;
        let (servers, clock) = (&mut state.servers, &io.socket.clock);
        let known = (io.names).await_address(servers, target.only(), clock, until)?;
        state.choose_first_node(target, known);
        let request = state.next_request(ask)?;
        let mut call = Call::new(io.now(), state, request, target, until);
        let end = io.run(&mut call);
        if matches!(end, End::TimedOut) {
            io.names.hurry();
        }
        let result = call.finish(io.now(), end);
        io.socket.flush(&mut state.outbox);
        result
    }

    /// Sends a request once, without waiting for an answer.
    pub(super) fn send_once(&mut self, ask: AnyAsk) {
        self.state.send_once(self.io.now(), ask);
        self.io.socket.flush(&mut self.state.outbox);
    }

    /// Waits up to this time between two requests.
    pub(super) fn pause(&mut self, wait: Duration) {
        self.io.look_up(&mut self.state.servers, wait);
    }

    pub(super) fn now(&self) -> Time {
        self.io.now()
    }

    pub(super) fn config(&self) -> &ClientConfig {
        &self.state.config
    }

    /// The address to which requests for this node are sent.
    pub(super) fn address(&self, id: NodeId) -> Option<SocketAddr> {
        self.state.servers.address(id)
    }

    /// Reads the key file again, if the latest read was some time ago.
    fn read_key_file(&mut self) {
        let now = self.now();
        if let Some(keys) = &self.state.config.keys
            && now >= self.keys_read + Keys::INTERVAL
        {
            self.keys_read = now;
            keys.reload_and_log(Keys::read_again);
        }
    }
}

impl Io {
    /// Each turn sends what is due, and passes one event to the call: a closed port, the timeout of
    /// a reply, or a burst of datagrams.
    fn run(&mut self, call: &mut Call<'_>) -> End {
        loop {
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
                self.look_up(call.servers(), Duration::ZERO);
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

    /// Waits for a datagram. After a part of a long message, also reads the datagrams that have
    /// already arrived, so that one ack covers them all.
    fn receive(&mut self, call: &mut Call<'_>, wait: Duration) -> Option<Burst> {
        let Io { socket, unread, .. } = self;
        let (datagram, from) = unread.next_or(|buffer| socket.receive(buffer, wait))?;
        let datagram = socket.open(datagram, from).ok()??;
        let now = socket.clock.now();
        let mut burst = Burst::new(call.on_datagram(now, &datagram, from), from);
        for _ in 0..UNTIL_ACK {
            if !burst.expects_more() {
                break;
            }
            // A node measures the round trip by the reply to its handshake, so that leaves at once.
            socket.flush(call.outbox());
            let next = unread.next_or(|buffer| socket.plain.receive_batch_now(buffer));
            let Some((datagram, from)) = next else {
                break;
            };
            if let Ok(Some(datagram)) = socket.open(datagram, from) {
                burst.add(call.on_datagram(now, &datagram, from), from);
            }
        }
        Some(burst)
    }

    fn look_up(&mut self, servers: &mut Servers, wait: Duration) {
        self.names.look_up(servers, &self.socket.clock, wait);
    }

    fn now(&self) -> Time {
        self.socket.clock.now()
    }
}
