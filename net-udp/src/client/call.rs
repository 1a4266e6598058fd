//! One call: a request, from its first copy to its result. A plain value without socket or clock.
//!
//! Events and the time go in by the methods `on_*`. Datagrams come out by the [`Outbox`], the next
//! deadline by [`Call::prepare_wait`], and the result by [`Call::finish`]. This file sends and ends
//! the call, `receive` handles the datagrams that arrive, and `replies` the complete replies.
//!
//! # An answer refers to one copy
//! A request is sent to several nodes, to some of them more than once, and the network may
//! duplicate or delay each datagram. Any of these copies may take effect, and an answer refers to
//! only one of them. If a node is not the leader, is busy, or refuses, then that copy had no
//! effect; the others may have had one. That includes duplicates of the same datagram, so numbering
//! the transmissions would not help. Therefore no answer proves that the request had no effect, and
//! this module does not try to track that. The caller must interpret an answer so that it is
//! correct regardless of what the other copies do. Sessions make this possible for commands, and
//! the list of members for changes of the membership.

mod receive;
mod replies;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, SessionReply, Time};

use super::answers::Answers;
use super::error::ClientError;
use super::outbox::Outbox;
use super::records::Records;
use super::search::{RequestInfo, Search, Step, Target};
use super::servers::Servers;
use super::state::{ClientState, Request, payload_size};
use super::timers::Answered;
use crate::codec::Outcome;
use crate::round_trip::UNMEASURED;
pub(super) use receive::Burst;

/// A node may need this time for each byte of a command, in nanoseconds: 8 MB per second.
const TIME_PER_BYTE: u64 = 125;

pub(super) struct Call<'a> {
    client: &'a mut ClientState,
    request: Request,
    until: Time,
    search: Search,
    destination: Destination,
    /// The number of copies of the request. One for a node without an address counts as lost.
    sent: u32,
    records: Records,
    answers: Answers,
    /// When a long answer began to arrive, and how many copies had been sent by then.
    answer_begun: Option<(Time, u32)>,
}

/// Where the latest copy of the request was sent, or the sender of the answer that the call takes.
struct Destination {
    /// It differs from [`Search::current`] if another node has replied at the address.
    node: NodeId,
    /// It differs from [`Servers::address`] if the node has got another address since then.
    address: Option<SocketAddr>,
}

/// Why a call ends.
pub(super) enum End {
    Answered(Outcome),
    TimedOut,
    /// The client has left the cluster that has the session of the request.
    SessionLeft,
    /// The request is for this node only, and other nodes have answered at all of its addresses.
    NodeUnknown(NodeId),
}

impl<'a> Call<'a> {
    pub(super) fn new(
        now: Time,
        client: &'a mut ClientState,
        request: Request,
        target: Target,
        until: Time,
    ) -> Call<'a> {
        // This call then receives the list. With keys, a reply may expire before the next call.
        if client.has_asked_for_members() {
            client.refresh_members(now, &request);
        }
        let work = Duration::from_nanos(payload_size(&request.ask) as u64 * TIME_PER_BYTE);
        let info = RequestInfo {
            target,
            timeout: (client.timers).reply_timeout(request.writes(), client.config.timeout),
            call_timeout: client.config.timeout,
            long: request.is_long().then_some(work),
            jitter: 1.0 + client.random.f64() / 2.0,
        };
        let (node, address) = (client.first_node, None);
        Call {
            request,
            until,
            search: Search::new(now, info, client.servers.nodes().collect(), node),
            destination: Destination { node, address },
            sent: 0,
            records: Records::new(now, until),
            answers: Answers::new((client.id, client.number), now, until),
            answer_begun: None,
            client,
        }
    }

    pub(super) fn outbox(&mut self) -> &mut Outbox {
        &mut self.client.outbox
    }

    /// The addresses of the nodes, which get the results of lookups.
    pub(super) fn servers(&mut self) -> &mut Servers {
        &mut self.client.servers
    }

    /// Ends the call, or else sends what the search has decided since the previous event.
    pub(super) fn advance(&mut self, now: Time) -> Option<End> {
        let only = self.search.target().only();
        if let Some(id) = only.filter(|id| !self.client.servers.knows(*id)) {
            return Some(End::NodeUnknown(id));
        }
        if now >= self.until {
            return Some(End::TimedOut);
        }
        if self.client.is_for_former_cluster(&self.request.ask) {
            return Some(End::SessionLeft);
        }
        let steps = self.search.take_steps();
        for &step in &steps {
            self.take_step(now, step);
        }
        if !steps.is_empty() && self.needs_fallback() {
            self.send_to_fallback(now);
        }
        None
    }

    fn take_step(&mut self, now: Time, step: Step) {
        match step {
            Step::Request(node) => {
                let address = self.client.servers.address(node);
                self.destination = Destination { node, address };
                self.send_copy(now, address);
            }
            Step::Query(node) => {
                if let Some(to) = self.client.servers.address(node) {
                    self.client.send_query(to);
                }
            }
            Step::TryOtherAddress(node) => self.client.servers.on_timeout(node),
        }
    }

    fn send_copy(&mut self, now: Time, to: Option<SocketAddr>) {
        self.sent += 1;
        if let Some(to) = to {
            self.client.send(now, &self.request, to);
            self.records.on_sent(now, to);
        }
    }

    /// Whether a reply is overdue, and the latest copy went to an address that has never answered.
    fn needs_fallback(&self) -> bool {
        let is_unproven = |to| self.client.servers.is_unproven(to);
        self.client.is_overdue
            && self.search.target().only().is_none()
            && self.destination.address.is_some_and(is_unproven)
    }

    /// Also tries a listed address. A long request follows only after an answer from there.
    fn send_to_fallback(&mut self, now: Time) {
        match self.client.servers.next_fallback() {
            Some(to) if self.request.is_long() => self.client.send_query(to),
            Some(to) => self.send_copy(now, Some(to)),
            None => {}
        }
    }

    /// Sends the queries and fragments that are due. Returns until when to wait for a datagram.
    pub(super) fn prepare_wait(&mut self, now: Time) -> Time {
        let client = &mut *self.client;
        client.send_round(now);
        for address in self.records.take_queries(now) {
            client.send_query(address);
            self.search.on_last_query();
        }
        let fragments = client.upload.send(now, &mut client.outbox);
        (self.until.min(self.search.due()))
            .min(client.binding.next_round())
            .min(self.records.next_queries())
            .min(fragments.unwrap_or(Time::NEVER))
    }

    /// No node of the client's cluster listens at this address.
    pub(super) fn on_closed_port(&mut self, now: Time, address: SocketAddr) {
        self.records.on_closed(address);
        if let Some(id) = self.client.servers.on_closed(address) {
            self.search.on_closed(now, id);
        }
    }

    /// Whether [`on_late_reply`](Call::on_late_reply) is due.
    pub(super) fn is_reply_late(&self, now: Time) -> bool {
        self.search.due() <= now
    }

    /// Whether the call has taken so long that a host name may lead to other addresses by now.
    pub(super) fn needs_lookups(&self, now: Time) -> bool {
        now >= self.search.begun() + UNMEASURED
    }

    pub(super) fn on_late_reply(&mut self, now: Time) {
        self.search.set_nodes(self.client.servers.nodes());
        self.search.on_timeout(now);
        self.client.is_overdue = true;
    }

    /// Returns the result, stores what the next call needs, and declines the unfinished answers.
    pub(super) fn finish(mut self, now: Time, end: End) -> Result<Outcome, ClientError> {
        let first = std::mem::replace(&mut self.client.first_node, self.destination.node);
        let result = match end {
            // The limit is the same for all copies at this node. Other nodes may have a higher
            // one, and so may this node before a restart.
            End::Answered(Outcome::TooLarge { size, limit }) => Err(ClientError::TooLarge {
                size,
                limit,
                may_have_run: self.sent > 1,
            }),
            End::Answered(outcome) => {
                self.learn_from_answer(now, &outcome);
                Ok(outcome)
            }
            End::TimedOut => Err(self.time_out(first)),
            End::SessionLeft => Ok(Outcome::Session(SessionReply::Expired)),
            End::NodeUnknown(id) => Err(ClientError::UnknownServer(id)),
        };
        while let Some(sender) = self.answers.pop() {
            self.client.reassembler.decline(sender);
        }
        self.client.send_acks();
        result
    }

    fn learn_from_answer(&mut self, now: Time, outcome: &Outcome) {
        (self.client.is_overdue, self.client.answer_time) = (false, Duration::ZERO);
        if matches!(outcome, Outcome::Session(SessionReply::Opened { .. })) {
            self.client.has_left_session = false;
        }
        if !self.request.is_long() {
            // An answer that arrives within one burst begins when it ends.
            let (at, sent) = self.answer_begun.unwrap_or((now, self.sent));
            let address = self.client.servers.address(self.destination.node);
            let sent_at = address.and_then(|to| self.records.sent_at(to));
            let answered = Answered {
                time: at.since(self.search.begun()),
                sent,
                since_copy: at.since(sent_at.unwrap_or(at)),
                size: outcome.size() as usize,
                is_typical: self.search.is_typical(sent),
                call_timeout: self.client.config.timeout,
            };
            self.client.timers.learn(self.request.writes(), &answered);
            self.client.answer_time = answered.time;
        } else if self.request.writes() {
            self.client.timers.on_long_write();
        }
        self.client.refresh_members(now, &self.request);
    }

    /// Explains the timeout of a call that began at the node `first`. The next call begins
    /// elsewhere, because a short timeout ends before the search leaves a node or an address.
    fn time_out(&mut self, first: NodeId) -> ClientError {
        self.client.servers.on_timeout(self.destination.node);
        if self.search.target() == Target::Any && self.destination.node == first {
            self.client.first_node = self.search.after(first);
        }
        self.client.is_overdue = true;
        let heard = self.records.explain_timeout(self.until);
        let may_have_run = self.request.writes() && self.sent > 0;
        self.client.timed_out(heard, may_have_run)
    }
}
