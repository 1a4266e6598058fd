//! A *lane*: a socket that carries one request at a time. The nodes see each lane as a client of
//! its own, except that all lanes use the same session.
//!
//! A lane belongs to no thread. Whoever has a request to send borrows one, and works without the
//! client's lock.

pub(super) mod batch;
mod event_loop;
mod host_names;
pub(super) mod listener;
pub(super) mod sessions;
pub(crate) mod socket;
pub(crate) mod system;
mod unread;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use biglock::{NodeId, Outside, Time};
use fastrand::Rng;

use super::cluster::Knowledge;
use super::cluster::servers::Servers;
use super::config::ClientConfig;
use super::error::{ClientError, LastResponse};
use super::exchange::search::Target;
use super::exchange::state::ClientState;
use super::exchange::timers::Timers;
use super::exchange::{End, Exchange, Limits};
use super::queue::lanes::Loan;
use super::shared::Shared;
use crate::authentication::Tickets;
use crate::codec::cluster_tag::ClusterTag;
use crate::codec::{AnyAsk, Outcome};
use event_loop::Io;
use host_names::HostNames;
use socket::AnySocket;
use system::{ClientSystem, is_of_another_machine};

pub(crate) struct Lane {
    state: ClientState,
    io: Io,
    /// The shared knowledge that `state` was last copied from.
    pub(super) knowledge: Arc<Knowledge>,
}

/// The callers that wait for a request.
pub(super) trait Callers {
    /// The timeout that applies to the request.
    fn timeout(&self) -> Duration;

    /// The earliest of their deadlines.
    fn deadline(&self) -> Time;

    /// Whether they resend the request in another form if the node is busy.
    fn resend_if_busy(&self) -> bool {
        false
    }

    /// Whether all of them have dropped their futures.
    fn have_given_up(&self) -> bool {
        false
    }

    /// Handles the passing of that deadline. If some callers have time left, gives the others
    /// `error`, and returns true so that the request continues.
    fn continue_after(&mut self, _: &Shared, _: &mut Outside, _error: &ClientError) -> bool {
        false
    }
}

/// The caller of a request that is no batch.
pub(super) struct OneCaller {
    pub(super) timeout: Duration,
    pub(super) deadline: Time,
}

impl Callers for OneCaller {
    fn timeout(&self) -> Duration {
        self.timeout
    }

    fn deadline(&self) -> Time {
        self.deadline
    }
}

impl Lane {
    pub(super) fn open(config: &ClientConfig, system: &ClientSystem) -> io::Result<Box<Lane>> {
        let opened = (system.open_socket)()?;
        let (mut random, keys) = (Rng::with_seed(opened.seed), config.keys.as_ref());
        let tickets = Tickets::new(random.u64(..), opened.salt);
        let socket = AnySocket::over(opened.socket, system.clock.clone(), keys, tickets);
        let servers = Servers::new(config, opened.local, is_of_another_machine);
        let receive_buffer = socket.plain.receive_buffer();
        let state = ClientState::new(config.clone(), servers, receive_buffer, random);
        Ok(Box::new(Lane {
            knowledge: Arc::new(state.knowledge()),
            state,
            io: Io::new(socket, HostNames::new(config, opened.local)),
        }))
    }

    /// Returns the lane of `loan`, or a new one, with the latest knowledge.
    pub(super) fn of(shared: &Shared, loan: Loan) -> io::Result<Box<Lane>> {
        let mut lane = match loan.lane {
            Some(lane) => lane,
            None => Lane::open(&shared.config, &shared.system)?,
        };
        lane.learn(loan.knowledge);
        lane.state.timers = loan.timers;
        Ok(lane)
    }

    /// Adopts the shared knowledge, unless the lane already has it.
    fn learn(&mut self, knowledge: Arc<Knowledge>) {
        if !Arc::ptr_eq(&self.knowledge, &knowledge) {
            self.copy_from(knowledge);
        }
    }

    fn copy_from(&mut self, knowledge: Arc<Knowledge>) {
        let state = &mut self.state;
        state.servers = knowledge.servers.clone();
        (state.first_node, state.binding) = (knowledge.first_node, knowledge.binding);
        self.io.names.apply(&mut state.servers);
        self.knowledge = knowledge;
    }

    /// Sends a request, and retries until a final reply arrives or the last caller's time is up.
    pub(super) fn request(
        &mut self,
        (shared, outside): (&Shared, &mut Outside),
        (ask, target): (AnyAsk, Target),
        callers: &mut dyn Callers,
    ) -> Result<Outcome, ClientError> {
        let until = callers.deadline();
        let limits = Limits {
            timeout: callers.timeout(),
            until,
            ends_if_busy: callers.resend_if_busy(),
        };
        self.state.attempts = 0;
        if until <= self.now() {
            return Err(limits.timed_out(LastResponse::NotSent, false));
        }
        let Lane { state, io, .. } = self;
        let servers = &mut state.servers;
        let known = (io.names).await_address(shared, outside, servers, target.only(), until)?;
        if !state.binding.is_settled() {
            state.binding.choose(ClusterTag::UNKNOWN);
            io.names.await_most(shared, outside, servers, until);
        }
        let usual_node = state.first_node;
        state.choose_first_node(target, known);
        let request = state.next_request(ask);
        let writes = request.writes();
        let mut exchange = Exchange::new(io.now(), state, request, target, limits);
        let mut end = io.run(shared, outside, &mut exchange, callers);
        while let End::TimedOut = end {
            io.names.hurry();
            // A command that fails unsent must stay unsent, so its request cannot continue.
            if !exchange.has_been_sent()
                || !callers.continue_after(shared, outside, &exchange.timeout_error())
            {
                break;
            }
            exchange.extend(callers.deadline());
            end = io.run(shared, outside, &mut exchange, callers);
        }
        let result = exchange.finish(io.now(), end);
        io.socket.flush(&mut state.outbox);
        // A request for one particular node must not draw the other requests to that node.
        if target.only().is_some() && state.servers.knows(usual_node) {
            state.first_node = usual_node;
        }
        match self.publish(shared, outside) {
            Some(stranger) => {
                let heard = LastResponse::OtherCluster(stranger);
                Err(limits.timed_out(heard, writes))
            }
            None => result,
        }
    }

    /// Shares what the lane has learned. If two lanes of a new client have bound to different
    /// clusters at the same time, the first binding wins. The other lane then gets the address of
    /// the node whose reply it must not use.
    fn publish(&mut self, shared: &Shared, outside: &mut Outside) -> Option<SocketAddr> {
        let (state, known) = (&self.state, &self.knowledge);
        if (state.first_node, state.binding) == (known.first_node, known.binding)
            && state.servers.agrees_with(&known.servers)
        {
            return None;
        }
        let (mut news, own) = (state.knowledge(), state.binding.bound_tag());
        let winner = shared.enter(outside, "share knowledge", |state| {
            let current = &mut state.lanes.knowledge;
            if current.may_become(&news) {
                if !Arc::ptr_eq(current, known) {
                    news.servers.fill_gaps_from(&current.servers);
                }
                *current = Arc::new(news);
            }
            current.clone()
        });
        let is_stranger = own.is_some() && own != winner.binding.bound_tag();
        let source = self.state.servers.source().filter(|_| is_stranger);
        self.copy_from(winner);
        source
    }

    /// Sends a request once, without waiting for an answer.
    pub(super) fn send_once(&mut self, ask: AnyAsk) {
        self.state.send_once(self.io.now(), ask);
        self.io.socket.flush(&mut self.state.outbox);
    }

    /// Sleeps for up to `wait` between two requests. A finished DNS lookup ends the sleep early.
    pub(super) fn pause(&mut self, shared: &Shared, outside: &mut Outside, wait: Duration) {
        (self.io.names).look_up(shared, outside, &mut self.state.servers, wait);
    }

    pub(super) fn now(&self) -> Time {
        self.io.now()
    }

    /// The random number that identifies this lane.
    pub(super) fn id(&self) -> u64 {
        self.state.id
    }

    /// How many times the previous request was sent.
    pub(super) fn attempts(&self) -> u32 {
        self.state.attempts
    }

    /// Whether the previous request may still run, whatever its final reply said.
    pub(super) fn has_stray_attempt(&self) -> bool {
        self.state.has_stray_attempt
    }

    /// Whether every datagram of the previous request has left at least once.
    fn has_sent_all(&self) -> bool {
        self.state.attempts > 0 && !self.state.upload.is_partial()
    }

    pub(super) fn timers(&self) -> Timers {
        self.state.timers
    }

    /// The address to which requests for this node are sent.
    pub(super) fn address(&self, id: NodeId) -> Option<SocketAddr> {
        self.state.servers.address(id)
    }
}
