//! The sans-I/O state machine for one request, from its first attempt to its result. The request
//! may be a batch of several users' calls.
//!
//! The `on_*` methods take events and the current time. Datagrams to send go into the [`Outbox`],
//! [`Exchange::prepare_wait`] returns the next deadline, and [`Exchange::finish`] returns the
//! result. This file handles sending and completion, `receive` incoming datagrams, `replies` whole
//! replies, `choice` a new client's choice of its cluster, and `identify` the search for one node's
//! address.
//!
//! # A refusal does not prove that the request had no effect
//! The client may send a request several times and to several nodes, and the network may duplicate
//! or delay each datagram. A reply such as "not leader" or "busy" only says that one of those
//! datagrams had no effect; any of the others may still take effect. Numbering the attempts would
//! not help, because a network duplicate has the same number.
//!
//! The caller must therefore handle a refusal correctly whatever the other attempts do. Commands
//! rely on sessions for this. Membership changes check the member list afterwards, and track their
//! `stray_attempts`.

mod answers;
mod choice;
mod cluster_poll;
mod identify;
mod leadership_transfer;
pub(crate) mod outbox;
mod receive;
mod records;
mod replies;
pub(crate) mod search;
pub(crate) mod state;
mod stray_attempts;
#[cfg(test)]
mod tests;
pub(crate) mod timers;
mod upload;

use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Time};

use super::cluster::servers::Servers;
use super::error::{ClientError, LastResponse};
use crate::codec::{AnyAsk, NO_NODE, Outcome};
use crate::round_trip::UNMEASURED;
use answers::Answers;
use choice::Choice;
use leadership_transfer::LeadershipTransfer;
use outbox::Outbox;
pub(super) use receive::Burst;
use records::Records;
use search::{RequestInfo, Search, Step, Target};
use state::{ClientState, Request, payload_size};
use stray_attempts::StrayAttempts;
use timers::Answered;

/// The processing time to allow a node for a large request, in nanoseconds per byte (8 MB/s).
const TIME_PER_BYTE: u64 = 125;

/// How long the callers of a request wait for it.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) timeout: Duration,
    /// The deadline. Part of the timeout may have passed in the queue.
    pub(super) until: Time,
    /// Whether `Busy` ends the exchange, instead of causing a retry.
    pub(super) ends_if_busy: bool,
}

impl Limits {
    pub(super) fn timed_out(self, heard: LastResponse, may_have_run: bool) -> ClientError {
        ClientError::TimedOut {
            timeout: self.timeout,
            heard,
            may_have_run,
        }
    }
}

pub(super) struct Exchange<'a> {
    client: &'a mut ClientState,
    request: Request,
    limits: Limits,
    search: Search,
    destination: Destination,
    /// The node of a [`Target::AddressOf`].
    sought: Option<NodeId>,
    /// Set until a new client has chosen its cluster.
    choice: Option<Choice>,
    /// The number of attempts so far. An attempt for a node with no known address counts too, as if
    /// its datagram had been lost.
    sent: u32,
    records: Records,
    answers: Answers,
    /// Set once a fragmented reply begins to arrive.
    answer_begun: Option<AnswerStart>,
    transfer: Option<LeadershipTransfer>,
    /// Empty unless the request is a membership change or a leadership transfer.
    strays: StrayAttempts,
}

/// When a reply began to arrive, and how many attempts had been sent by then.
#[derive(Clone, Copy)]
struct AnswerStart {
    at: Time,
    sent: u32,
}

/// The node that the exchange is talking to: the recipient of the latest attempt, or the sender of
/// the reply that the exchange has chosen.
struct Destination {
    /// The node's ID. It differs from [`Search::current`] if an unexpected node replied at
    /// `address`.
    node: NodeId,
    /// The address that was used. [`Servers::address`] may since have moved on to another address
    /// for the same node.
    address: Option<SocketAddr>,
}

/// Why an exchange ends.
pub(super) enum End {
    Answered(Outcome),
    TimedOut,
    /// Nobody waits for the reply any more.
    GivenUp,
    /// A new client cannot choose its cluster.
    NoCluster(ClientError),
    /// The request must go to this specific node, but all of its supposed addresses turned out to
    /// belong to other nodes.
    NodeUnknown(NodeId),
    /// The client has learned the address for a [`Target::AddressOf`], so it needs no answer.
    NodeFound,
}

impl<'a> Exchange<'a> {
    pub(super) fn new(
        now: Time,
        client: &'a mut ClientState,
        request: Request,
        target: Target,
        limits @ Limits { timeout, until, .. }: Limits,
    ) -> Exchange<'a> {
        // Refresh the member list at the start of the request, because the client reads its socket
        // only during requests. With authentication, a reply that stayed unread until the next
        // request could be rejected as too old.
        if client.has_asked_for_members() {
            client.refresh_members(now, &request);
        }
        let (target, sought) = match target {
            Target::AddressOf(id) => (Target::Any, Some(id)),
            other => (other, None),
        };
        let work = Duration::from_nanos(payload_size(&request.ask) as u64 * TIME_PER_BYTE);
        let info = RequestInfo {
            target,
            timeout: (client.timers).reply_timeout(request.writes(), timeout),
            request_timeout: timeout,
            long: request.is_large().then_some(work),
            is_batch: request.is_batch(),
            jitter: 1.0 + client.random.f64() / 2.0,
        };
        let (node, address) = (client.first_node, None);
        Exchange {
            transfer: LeadershipTransfer::of(&request.ask),
            strays: StrayAttempts::default(),
            request,
            limits,
            search: Search::new(now, info, client.servers.nodes().collect(), node),
            destination: Destination { node, address },
            sought,
            choice: Choice::begin(now, until, client),
            sent: 0,
            records: Records::new(now, until),
            answers: Answers::new(client.id, client.number, now, until),
            answer_begun: None,
            client,
        }
    }

    pub(super) fn outbox(&mut self) -> &mut Outbox {
        &mut self.client.outbox
    }

    /// The client's table of node addresses, so that the I/O loop can store DNS results in it.
    pub(super) fn servers(&mut self) -> &mut Servers {
        &mut self.client.servers
    }

    /// Returns `Some` if the request must end, for example at its deadline. Otherwise queues the
    /// requests and queries that the retry policy has scheduled since the previous event.
    pub(super) fn advance(&mut self, now: Time) -> Option<End> {
        if let Some(end) = self.choose_cluster(now) {
            return Some(end);
        }
        let only = self.search.target().only();
        if let Some(id) = only.filter(|id| !self.client.servers.knows(*id)) {
            return Some(End::NodeUnknown(id));
        }
        // Give the member list a moment to arrive, because only it shows who is not a member.
        let is_found = self.sought.is_some_and(|id| self.client.servers.knows(id));
        if is_found && self.choice.is_none() && now >= self.search.begun() + UNMEASURED {
            return Some(End::NodeFound);
        }
        if now >= self.limits.until {
            return Some(End::TimedOut);
        }
        let steps = self.search.take_steps();
        if self
            .choice
            .as_mut()
            .is_some_and(|it| it.defers(&self.request, &steps))
        {
            return None;
        }
        for &step in &steps {
            self.take_step(now, step);
        }
        if !steps.is_empty() && self.needs_fallback() {
            self.send_to_fallback(now);
        }
        if !steps.is_empty() {
            self.identify_addresses();
        }
        None
    }

    fn take_step(&mut self, now: Time, step: Step) {
        match step {
            Step::Request(node) => {
                let address = self.client.servers.address(node);
                if (self.transfer.as_mut()).is_some_and(|it| !it.try_send(node, address)) {
                    return self.take_step(now, Step::Query(node));
                }
                self.destination = Destination { node, address };
                self.send_attempt(now, node, address);
            }
            Step::Query(node) => {
                if let Some(to) = self.client.servers.address(node) {
                    self.client.send_query(to);
                }
            }
            Step::TryOtherAddress(node) => self.client.servers.on_timeout(node),
        }
    }

    fn send_attempt(&mut self, now: Time, node: NodeId, to: Option<SocketAddr>) {
        self.sent += 1;
        if self.sent > 1 {
            tracing::debug!(
                node = node.0,
                ?to,
                attempt = self.sent,
                "the client retries a request"
            );
        }
        if let Some(to) = to {
            self.client.send(now, &self.request, to);
            self.client.recipients.push(node);
            self.records.on_sent(now, to);
            if self.request.ask.changes_members_or_leader() {
                self.strays.on_sent(to);
            }
        }
    }

    /// Whether to also try a configured address. That is needed when a reply is overdue and the
    /// latest attempt went to a learned address that has never replied, and may be unreachable.
    fn needs_fallback(&self) -> bool {
        let is_unproven = |to| self.client.servers.is_unproven(to);
        self.client.is_overdue
            && self.search.target().only().is_none()
            && self.destination.address.is_some_and(is_unproven)
    }

    /// Sends the request to the next configured address as well. A large request is costly to send,
    /// so the address gets only a leader query until it has replied. The same goes for a leadership
    /// transfer that must not reach another leader.
    fn send_to_fallback(&mut self, now: Time) {
        let is_limited = (self.transfer.as_ref()).is_some_and(LeadershipTransfer::is_in_last_term);
        match self.client.servers.next_fallback() {
            Some(to) if self.request.is_long() || is_limited => self.client.send_query(to),
            Some(to) => self.send_attempt(now, NO_NODE, Some(to)),
            None => {}
        }
    }

    /// Queues the queries and fragments that are due. Returns the deadline for the next receive.
    pub(super) fn prepare_wait(&mut self, now: Time) -> Time {
        self.send_poll(now);
        let client = &mut *self.client;
        for address in self.records.take_queries(now) {
            client.send_query(address);
            self.search.on_last_query();
        }
        let fragments = client.upload.send(now, &mut client.outbox);
        (self.limits.until.min(self.search.due()))
            .min(self.choice.as_ref().map_or(Time::NEVER, Choice::due))
            .min(self.records.next_queries())
            .min(fragments.unwrap_or(Time::NEVER))
    }

    /// Handles an address that turned out to have a closed port, or a node of another cluster.
    pub(super) fn on_closed_port(&mut self, now: Time, address: SocketAddr) {
        self.records.on_closed(address);
        if let Some(choice) = &mut self.choice {
            choice.on_closed(address);
        }
        if let Some(transfer) = &mut self.transfer {
            transfer.on_closed(address);
        }
        if let Some(id) = self.client.servers.on_closed(address) {
            self.search.on_closed(now, id);
        }
    }

    /// Whether the retry timer has expired, so that [`on_late_reply`](Exchange::on_late_reply) must
    /// run.
    pub(super) fn is_reply_late(&self, now: Time) -> bool {
        self.search.due() <= now
    }

    /// Whether the request has taken long enough to resolve host names again, in case a node has
    /// moved.
    pub(super) fn needs_lookups(&self, now: Time) -> bool {
        now >= self.search.begun() + UNMEASURED
    }

    /// Whether a new client is still waiting for the tags of its servers.
    pub(super) fn is_choosing(&self) -> bool {
        self.choice.is_some()
    }

    /// Whether a new client has an answer, and only waits briefly for those of further servers.
    pub(super) fn is_about_to_choose(&self) -> bool {
        self.choice.as_ref().is_some_and(Choice::has_answer)
    }

    pub(super) fn on_late_reply(&mut self, now: Time) {
        self.search.set_nodes(self.client.servers.nodes());
        self.search.on_timeout(now);
        self.client.is_overdue = true;
    }

    /// How much longer the reply to a write is due. `None` if no node has the whole request, or
    /// once a fragmented reply has begun, which could take long.
    pub(super) fn wait_for_last_reply(&self, now: Time) -> Option<Duration> {
        let is_sent = self.sent > 0 && !self.client.upload.is_partial();
        let may_arrive = self.request.writes() && is_sent && self.answer_begun.is_none();
        let due = self.search.due().min(self.limits.until);
        (may_arrive && now < due).then(|| due.since(now))
    }

    pub(super) fn has_been_sent(&self) -> bool {
        self.sent > 0
    }

    /// The error that the request would have if it timed out now.
    pub(super) fn timeout_error(&self) -> ClientError {
        let heard = self.records.explain_timeout(self.limits.until);
        let may_have_run = self.request.writes() && self.sent > 0;
        self.limits.timed_out(heard, may_have_run)
    }

    /// Lets the request continue after [`End::TimedOut`], because other callers in its batch have
    /// time left. The request keeps its ID, so a node that is working on it does not start again.
    pub(super) fn extend(&mut self, until: Time) {
        (self.limits.until, self.answers.until) = (until, until);
        self.records.extend(until);
    }

    /// Ends the request and returns its result. Updates the client's state for the next request,
    /// and tells nodes that are still sending a fragmented reply to stop.
    pub(super) fn finish(mut self, now: Time, end: End) -> Result<Outcome, ClientError> {
        let first = std::mem::replace(&mut self.client.first_node, self.destination.node);
        let result = match end {
            // The node has refused at once, so this reply is no sample of its latency.
            End::Answered(outcome @ (Outcome::TooLarge { .. } | Outcome::Busy)) => Ok(outcome),
            End::Answered(outcome) => {
                let node = self.destination.node;
                if self.search.target() == Target::Leader && node != first {
                    tracing::debug!(leader = node.0, "the client has found another leader");
                }
                self.learn_from_answer(now, &outcome);
                Ok(outcome)
            }
            End::TimedOut => Err(self.time_out(first)),
            End::GivenUp => Err(self.give_up(now, first)),
            End::NoCluster(why) => Err(why),
            End::NodeUnknown(id) => Err(ClientError::UnknownServer(id)),
            End::NodeFound => Ok(Outcome::Undecided),
        };
        self.client.attempts = self.sent;
        self.client.has_stray_attempt = match self.request.ask {
            // Only keys make a node reject a network duplicate of an attempt that it has answered.
            AnyAsk::Session(_) | AnyAsk::Commands { .. } => {
                self.records.has_unanswered_attempt() || self.client.config.keys.is_none()
            }
            _ => self.strays.may_run(),
        };
        while let Some(sender) = self.answers.pop() {
            self.client.reassembler.decline(sender);
        }
        self.client.send_acks();
        result
    }

    fn learn_from_answer(&mut self, now: Time, outcome: &Outcome) {
        (self.client.is_overdue, self.client.answer_time) = (false, Duration::ZERO);
        if !self.request.is_large() {
            // Measure the time until the reply began to arrive. If it arrived all at once,
            // `answer_begun` is unset and that time is now.
            let AnswerStart { at, sent } = self.answer_begun.unwrap_or(AnswerStart {
                at: now,
                sent: self.sent,
            });
            let address = self.client.servers.address(self.destination.node);
            let sent_at = address.and_then(|to| self.records.sent_at(to));
            let answered = Answered {
                time: at.since(self.search.begun()),
                sent,
                since_attempt: at.since(sent_at.unwrap_or(at)),
                size: outcome.size() as usize / self.request.ask.calls(),
                is_typical: self.search.is_typical(sent),
                request_timeout: self.limits.timeout,
            };
            self.client.timers.learn(self.request.writes(), &answered);
            self.client.answer_time = answered.time;
        } else if self.request.writes() {
            self.client.timers.on_long_write();
        }
        self.client.refresh_members(now, &self.request);
    }

    /// Steers the next request away from node `first` if that is late. Otherwise callers that
    /// always give up before the first retry would never leave a dead node.
    fn give_up(&mut self, now: Time, first: NodeId) -> ClientError {
        if !self.is_reply_late(now) {
            return self.timeout_error();
        }
        if self.destination.node == first {
            self.client.first_node = self.search.after(first);
        }
        self.time_out(first)
    }

    /// Builds the timeout error for a request that started at node `first`, and steers the next
    /// request to another node or address. Otherwise a client whose timeout is shorter than the
    /// retry interval would keep trying the same dead node.
    fn time_out(&mut self, first: NodeId) -> ClientError {
        self.client.servers.on_timeout(self.destination.node);
        if self.search.target() == Target::Any && self.destination.node == first {
            self.client.first_node = self.search.after(first);
        }
        self.client.is_overdue = true;
        self.timeout_error()
    }
}
