//! The client's I/O loop. It connects a [`Call`], which makes all decisions, to the socket, the
//! clock and the DNS resolver.

use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Time};
use fastrand::Rng;

use super::call::{Burst, Call, End};
use super::config::ClientConfig;
use super::error::{ClientError, LastResponse};
use super::host_names::HostNames;
use super::pool;
use super::search::Target;
use super::servers::Servers;
use super::socket::AnySocket;
use super::state::ClientState;
use super::system::{ClientSystem, is_of_another_machine};
use super::unread::Unread;
use crate::authentication::{Keys, Tickets};
use crate::codec::cluster_tag::ClusterTag;
use crate::codec::{AnyAsk, Outcome};

/// The minimum read timeout to set on the socket.
const SHORTEST_WAIT: Duration = Duration::from_millis(1);

/// The maximum number of extra datagrams to read in one burst before acknowledging their fragments.
const UNTIL_ACK: usize = 64;

/// Runs the calls of one client, one at a time.
pub(super) struct Requester {
    state: ClientState,
    io: Io,
    /// When the file with the authentication keys was last reloaded.
    keys_read: Time,
}

/// The client's I/O resources: the socket and its clock, the receive buffer and the DNS resolver.
struct Io {
    socket: AnySocket,
    unread: Unread,
    /// The decrypted payload of the latest datagram.
    payload: Vec<u8>,
    names: HostNames,
}

impl Requester {
    pub(super) fn new(config: ClientConfig, system: ClientSystem) -> Requester {
        let (mut random, keys) = (Rng::with_seed(system.seed), config.keys.as_ref());
        let tickets = Tickets::new(random.u64(..), system.salt);
        let socket = AnySocket::over(system.socket, system.clock, keys, tickets);
        let servers = Servers::new(&config, system.local, is_of_another_machine);
        let names = HostNames::new(&config, system.local, system.lookups);
        Requester {
            state: ClientState::new(config, servers, socket.plain.receive_buffer(), random),
            io: Io {
                socket,
                unread: Unread::new(),
                payload: Vec::new(),
                names,
            },
            keys_read: Time::ZERO,
        }
    }

    /// Sends a request, and retries until a final reply arrives or the deadline `until` passes.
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
        if !state.binding.is_settled() {
            match pool::cluster_of(&state.config) {
                Some(tag) => state.binding.bind(tag),
                None => {
                    state.binding.choose(ClusterTag::UNKNOWN);
                    io.names.await_most(servers, clock, until);
                }
            }
        }
        let was_bound = state.binding.bound_tag().is_some();
        state.choose_first_node(target, known);
        let request = state.next_request(ask)?;
        let mut call = Call::new(io.now(), state, request, target, until);
        let end = io.run(&mut call);
        if matches!(end, End::TimedOut) {
            io.names.hurry();
        }
        let result = call.finish(io.now(), end);
        io.socket.flush(&mut state.outbox);
        if let Some(tag) = state.binding.bound_tag().filter(|_| !was_bound) {
            pool::share_cluster(&state.config, tag);
        }
        result
    }

    /// Sends a request once, without waiting for an answer.
    pub(super) fn send_once(&mut self, ask: AnyAsk) {
        self.state.send_once(self.io.now(), ask);
        self.io.socket.flush(&mut self.state.outbox);
    }

    /// Sleeps for up to `wait` between two requests. A finished DNS lookup ends the sleep early.
    pub(super) fn pause(&mut self, wait: Duration) {
        self.io.look_up(&mut self.state.servers, wait);
    }

    pub(super) fn now(&self) -> Time {
        self.io.now()
    }

    /// The random number that identifies this client.
    pub(super) fn client_id(&self) -> u64 {
        self.state.id
    }

    pub(super) fn config(&self) -> &ClientConfig {
        &self.state.config
    }

    /// The address to which requests for this node are sent.
    pub(super) fn address(&self, id: NodeId) -> Option<SocketAddr> {
        self.state.servers.address(id)
    }

    /// Reloads the authentication keys if `Keys::INTERVAL` has passed since the last reload.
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
    /// Drives `call` until it ends. Each iteration sends the queued datagrams, and passes one event
    /// to the call: a closed port, a retry timeout, or a burst of received datagrams.
    fn run(&mut self, call: &mut Call<'_>) -> End {
        loop {
            if call.is_choosing() {
                self.look_up(call.servers(), Duration::ZERO);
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

    fn look_up(&mut self, servers: &mut Servers, wait: Duration) {
        self.names.look_up(servers, &self.socket.clock, wait);
    }

    fn now(&self) -> Time {
        self.socket.clock.now()
    }
}
