//! The client's retry policy: which node gets a request, and when. It is a sans-I/O state machine.
//! Replies and the current time are passed in, and it returns the [`Step`]s to take.
//!
//! Writes need the leader, while any node can serve a read; see [`Target`]. Each transmission of
//! the request is an *attempt*. A [*query*](crate::codec::leader_query) is a small datagram that
//! asks a node whether it has the request and, if not, who the leader is. The node answers a query
//! again when the leader changes. So the client learns of a failover without polling, and the retry
//! timer only has to cover lost datagrams.
//!
//! 1. **Redirects.** When a reply names the leader, the request goes there at once. If that node
//!    has already been tried, the hint may be stale, so it is followed at once only if it comes
//!    from that node itself.
//! 2. **Refusals.** After a refusal or a closed port, a request that any node can serve goes to the
//!    next node, unless that one has been tried. For a request that needs the leader, the client
//!    queries all other nodes instead.
//! 3. **Retries.** When the retry timer fires, the request goes to the named leader. If there is
//!    none, the request stays with a node that is busy or may still reply, and otherwise moves on.
//! 4. **Reads move on sooner.** If any node can serve the request, the client also switches nodes
//!    when the current node ignores a query, is busy, or makes no progress.
//! 5. **Fragmented requests** are expensive to resend. While the current node may still reply, or
//!    no leader is known, the client sends a query instead of a retry. This does not apply to
//!    batches.
//! 6. **A silent leader** may have failed, so each retry also queries the other nodes: all of them
//!    the first time, then one at a time.
//! 7. **Backoff.** The retry interval grows with the elapsed time. While a fragmented reply is
//!    arriving, only the gaps between its fragments can raise it beyond [`DOUBLING_LIMIT`].
//! 8. **Slow replies.** A request that any node can serve stays with the sender of the [preferred
//!    reply](super::answers). If that reply is too slow, the request also goes to the other nodes
//!    in turn, up to twice each because an attempt may be lost.
//! 9. **A slow leader** may be overloaded, so it gets fewer datagrams. If earlier replies were
//!    slow, the first retry of a small request goes to the same leader. If that node remains the
//!    leader for longer than a failover takes, the retry interval keeps doubling, up to a tenth of
//!    the request's timeout.
//!
//! Backing off relieves an overloaded leader, but can cause a needless timeout if the leader was
//! only briefly unreachable, and a client cannot tell the two cases apart. The extra backoff for a
//! slow leader is therefore limited to a tenth of the request's timeout. As a result, clients with
//! short timeouts send more retries during an overload.

use std::collections::BTreeSet;
use std::time::Duration;

use biglock::{NodeId, Time};

use crate::client::error::LastResponse;
use crate::codec::{Outcome, Refused};
use crate::round_trip::{LONGEST, SHORTEST, UNMEASURED};

/// The retry interval doubles up to this limit. In a long outage, the limit rises to a quarter of
/// the time that the client has been waiting.
const DOUBLING_LIMIT: Duration = Duration::from_millis(160);

/// With the default timeouts, a failover is over within this time. A node that is named as the
/// leader for longer than this has probably not failed.
const FAILOVER: Duration = Duration::from_millis(750);

/// While the leader seems overloaded, the retry interval may grow to
/// `request timeout / SLOW_LEADER_RETRIES`. That still leaves time for several retries, in case the
/// leader was only unreachable for a moment.
const SLOW_LEADER_RETRIES: u32 = 10;

/// The maximum number of redirects to follow between two retry timeouts. It stops a redirect loop
/// while the nodes disagree about the leader.
const MAX_HOPS: u32 = 4;

/// The node that must process a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The leader, which may change.
    Leader,
    /// Any node.
    Any,
    /// This node.
    Only(NodeId),
    /// Any node, but the exchange ends early once the client knows an address of this node. It
    /// passes `Any` to its [`Search`].
    AddressOf(NodeId),
}

impl Target {
    /// Returns the node's ID if the request must go to one specific node.
    pub(crate) fn only(self) -> Option<NodeId> {
        match self {
            Target::Only(id) => Some(id),
            _ => None,
        }
    }
}

/// An action that the retry policy asks the client to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Request(NodeId),
    Query(NodeId),
    /// Consider switching to another address of this node, because it is not replying.
    TryOtherAddress(NodeId),
}

/// What is known about the latest attempt, and the node that it went to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AttemptState {
    /// The node has sent nothing since the attempt or the latest retry timeout.
    Unknown,
    /// The node is alive: it has answered a query since the latest retry timeout.
    NodeRuns,
    /// Since the latest retry timeout, the node has confirmed that it is processing the request.
    InProgress,
    /// The node has turned the request down for now, but may accept a retry.
    Busy,
    /// The node cannot process the request.
    Refused,
    /// The node's port is closed.
    Closed,
}

/// What the retry policy needs to know about the request.
#[derive(Clone, Copy)]
pub(crate) struct RequestInfo {
    pub(crate) target: Target,
    /// The initial retry interval: the time within which a reply usually arrives.
    pub(crate) timeout: Duration,
    /// The configured timeout of the whole request.
    pub(crate) request_timeout: Duration,
    /// `Some` if the request is fragmented, or once a fragmented reply begins to arrive. The value
    /// is the extra time to allow a node for processing the large request, or zero if only the
    /// reply is fragmented.
    pub(crate) long: Option<Duration>,
    /// Whether the request is a batch. It stands for small requests, so it is retried like one even
    /// if it is fragmented.
    pub(crate) is_batch: bool,
    /// A random factor from 1 to 1.5 for all retry intervals, so that clients do not retry in step.
    pub(crate) jitter: f64,
}

/// The retry policy's state for one request: which nodes were tried, and when to retry next.
pub(crate) struct Search {
    info: RequestInfo,
    nodes: BTreeSet<NodeId>,
    begun: Time,
    /// The node to which the request was last sent, or is about to be sent. If several nodes are
    /// sending a large reply, it can instead be the node whose reply the client has chosen.
    current: NodeId,
    state: AttemptState,
    /// The end of the current node's grace period. Until then, the client assumes that a silent
    /// node may still reply: silence alone does not make it switch nodes or resend a fragmented
    /// request.
    grace_end: Time,
    /// The next retry timeout.
    due: Time,
    /// The node that the latest reply named as the leader. `named_since` is when replies began to
    /// name that node without interruption.
    named_leader: Option<NodeId>,
    named_since: Time,
    tried: BTreeSet<NodeId>,
    closed: BTreeSet<NodeId>,
    /// The node that got the latest query.
    last_queried: Option<NodeId>,
    /// The nodes to which the retry policy has sent a leader query. Excludes the queries that other
    /// parts of the client send.
    all_queried: BTreeSet<NodeId>,
    /// How many times the request was sent to another node because a fragmented reply was arriving
    /// too slowly (rule 8 in the module docs).
    extra_attempts: usize,
    /// The sender and arrival time of the latest fragment of a reply.
    latest_part: Option<(NodeId, Time)>,
    /// The longest gap so far between two consecutive reply fragments from one node. The retry
    /// interval can grow with this gap, so that a slow link is not mistaken for a failed node.
    longest_sender_gap: Duration,
    /// The number of redirects followed since the latest retry timeout.
    hops: u32,
    /// Whether the request is about to time out, and has begun its [final queries](super::records).
    is_near_deadline: bool,
    steps: Vec<Step>,
}

impl Search {
    /// Starts a search whose first attempt goes to the node `first`.
    pub(crate) fn new(
        now: Time,
        info: RequestInfo,
        nodes: BTreeSet<NodeId>,
        first: NodeId,
    ) -> Self {
        let mut search = Search {
            info,
            nodes,
            begun: now,
            current: first,
            state: AttemptState::Unknown,
            grace_end: now,
            due: now,
            named_leader: None,
            named_since: now,
            tried: BTreeSet::new(),
            closed: BTreeSet::new(),
            last_queried: None,
            all_queried: BTreeSet::new(),
            extra_attempts: 0,
            latest_part: None,
            longest_sender_gap: Duration::ZERO,
            hops: 0,
            is_near_deadline: false,
            steps: Vec::new(),
        };
        search.send_to(now, first);
        search
    }

    pub(crate) fn take_steps(&mut self) -> Vec<Step> {
        for step in &self.steps {
            if let Step::Query(id) = step {
                self.all_queried.insert(*id);
            }
        }
        std::mem::take(&mut self.steps)
    }

    /// When to call [`on_timeout`](Search::on_timeout).
    pub(crate) fn due(&self) -> Time {
        self.due
    }

    pub(crate) fn begun(&self) -> Time {
        self.begun
    }

    /// Whether node `from` is allowed to answer: true unless the request is for one specific other
    /// node.
    pub(crate) fn accepts(&self, from: NodeId) -> bool {
        !matches!(self.info.target, Target::Only(id) if id != from)
    }

    pub(crate) fn target(&self) -> Target {
        self.info.target
    }

    pub(crate) fn current(&self) -> NodeId {
        self.current
    }

    /// Whether this request's latency is a fair sample of the cluster's response time. False if the
    /// request had to look for another node, was refused, or involved a large message. `sent` is
    /// the number of attempts.
    pub(crate) fn is_typical(&self, sent: u32) -> bool {
        let has_searched = self.tried.len() != 1 || sent > 1 && self.searches_by_queries();
        !has_searched && (self.info.is_batch || !self.is_long()) && self.is_open()
    }

    /// Updates the set of nodes whose addresses are known.
    pub(crate) fn set_nodes(&mut self, nodes: impl Iterator<Item = NodeId>) {
        self.nodes = nodes.collect();
        self.named_leader = self.named_leader.filter(|id| self.nodes.contains(id));
    }

    /// Corrects the state after the request has reached node `id`, although the client expected a
    /// different node at that address.
    pub(crate) fn on_other_node(&mut self, now: Time, id: NodeId) {
        if self.info.target.only().is_some() {
            return self.leave(now, AttemptState::Refused);
        }
        self.tried.remove(&self.current);
        self.tried.insert(id);
        if self.all_queried.contains(&self.current) {
            self.all_queried.insert(id);
        }
        self.current = id;
    }

    pub(crate) fn send_again(&mut self, now: Time) {
        self.send_to(now, self.current);
    }

    /// A fragmented request or reply has made progress. Restarts the retry timer.
    pub(crate) fn on_progress(&mut self, now: Time) {
        if !self.info.is_batch || self.latest_part.is_some() {
            self.info.long.get_or_insert_default();
        }
        self.grace_end = self.grace_end.max(self.grace_end_from(now));
        self.due = now + self.interval(now, self.info.timeout);
    }

    /// Records that a reply fragment has arrived from node `from`, and postpones the next retry.
    pub(crate) fn on_part_of_answer(&mut self, now: Time, from: NodeId) {
        if let Some((sender, at)) = self.latest_part.replace((from, now))
            && sender == from
        {
            self.longest_sender_gap = self.longest_sender_gap.max(now.since(at));
        }
        self.on_progress(now);
    }

    /// Records that the client prefers node `id`'s fragmented reply to a competing one. If any node
    /// can serve the request, makes `id` the target of further retries and returns true.
    pub(crate) fn follow_sender(&mut self, id: NodeId) -> bool {
        let follows = self.info.target == Target::Any && self.nodes.contains(&id);
        if follows {
            (self.current, self.state) = (id, AttemptState::Unknown);
        }
        follows
    }

    /// Handles a fragmented reply from node `id` that is arriving too slowly to meet the deadline.
    /// If any node can serve the request, also sends the request to another node. Each node is
    /// tried at most twice in this way (rule 8 in the module docs).
    pub(crate) fn on_slow_sender(&mut self, now: Time, id: NodeId) {
        let others = self.nodes.iter().filter(|other| **other != id);
        if self.info.target == Target::Any
            && let Some(&next) = others.clone().chain(others).nth(self.extra_attempts)
        {
            self.extra_attempts += 1;
            self.send_to(now, next);
        }
    }

    /// Records that the request is about to time out, and has begun asking nodes whether they are
    /// still processing the request.
    pub(crate) fn on_last_query(&mut self) {
        self.is_near_deadline = true;
    }

    /// Handles a report that node `id`'s port is closed. Moves on if the request was sent there.
    pub(crate) fn on_closed(&mut self, now: Time, id: NodeId) {
        let is_new = self.closed.insert(id);
        if id != self.current || self.state == AttemptState::Closed {
            return;
        }
        if is_new {
            // Ask all nodes for the leader again, because they may have answered the earlier
            // queries before this node's process died.
            self.last_queried = None;
        }
        self.leave(now, AttemptState::Closed);
    }

    /// Handles a reply that [does not end the request](is_final), such as "busy" or "not leader".
    /// `to_query` is true if it answers a leader query rather than the request itself. Returns the
    /// refusal, if any, so that the exchange can report it if it later times out.
    pub(crate) fn on_answer(
        &mut self,
        now: Time,
        from: NodeId,
        outcome: &Outcome,
        to_query: bool,
    ) -> Option<LastResponse> {
        self.closed.remove(&from);
        // Other parts of the client send leader queries too. Ignore the replies to those if the
        // request does not need the leader: a node can answer "no leader" to the query and still
        // serve the request, so that answer is not a refusal.
        if to_query && self.info.target != Target::Leader && !self.all_queried.contains(&from) {
            return None;
        }
        let is_current = from == self.current;
        let refusal = match *outcome {
            Outcome::NotLeader {
                leader: Some((leader, _)),
            } => return self.on_leader(now, from, leader),
            Outcome::Busy if to_query => {
                if is_current && self.is_open() {
                    self.state = AttemptState::InProgress;
                }
                return None;
            }
            Outcome::Busy => {
                if is_current {
                    self.state = AttemptState::Busy;
                    self.retry_soon(now);
                }
                return Some(LastResponse::Busy(from));
            }
            Outcome::Undecided => LastResponse::Undecided(from),
            Outcome::Refused(_) => LastResponse::Removed(from),
            _ => LastResponse::NoLeader(from),
        };
        self.named_leader = None;
        if is_current {
            self.leave(now, AttemptState::Refused);
        }
        Some(refusal)
    }

    /// Handles a reply in which node `from` says that `leader` (possibly `from` itself) is the
    /// leader. Sends the request there if that redirect is plausible (rule 1 in the module docs).
    fn on_leader(&mut self, now: Time, from: NodeId, leader: NodeId) -> Option<LastResponse> {
        let is_current = from == self.current;
        if is_current && self.state == AttemptState::Unknown {
            self.state = AttemptState::NodeRuns;
        }
        if self.info.target != Target::Leader {
            return None;
        }
        if self.named_leader != Some(leader) {
            self.named_since = now;
        }
        self.named_leader = self.nodes.get(&leader).copied();
        // A leader that is processing our request answers a query with `Busy`. If it only says that
        // it is the leader, the request was probably lost. Near the deadline, resend the request
        // now, because the retry timer may fire too late.
        let is_lost = from == leader && self.is_near_deadline && !self.is_long();
        let has_request = leader == self.current && self.is_open() && !is_lost;
        // A redirect to a node that we have already tried may be stale. Follow it only if that node
        // itself says that it is the leader.
        let may_lead = from == leader || !self.tried.contains(&leader);
        if self.named_leader.is_some() && !has_request && may_lead && self.hops < MAX_HOPS {
            self.hops += 1;
            self.send_to(now, leader);
            return None;
        }
        if is_current && from != leader {
            self.leave(now, AttemptState::Refused);
        }
        (from != leader).then_some(LastResponse::SilentLeader { from, leader })
    }

    /// Handles a retry timeout: retries at the same node or at another one, and may send queries.
    pub(crate) fn on_timeout(&mut self, now: Time) {
        self.hops = 0;
        let (may_reply, misses_leader) = (self.may_reply(now), self.misses_leader());
        if self.state == AttemptState::Unknown && !may_reply {
            self.steps.push(Step::TryOtherAddress(self.current));
        }
        let next = self.next_node(now);
        if next == self.current && may_reply {
            self.keep_waiting(now);
        } else if self.is_long() && self.awaits_election() {
            self.due = now + self.interval(now, SHORTEST);
            self.query(self.next_to_query());
        } else {
            self.send_to(now, next);
        }
        if misses_leader {
            self.query_others();
        }
    }

    /// Chooses the node to try after a retry timeout (rules 3 and 4 in the module docs).
    fn next_node(&self, now: Time) -> NodeId {
        match (self.info.target, self.named_leader) {
            (Target::Only(id), _) | (Target::Leader, Some(id)) => id,
            (Target::Any, _) if self.ignores_query() || self.stalls(now) => {
                self.after(self.current)
            }
            _ if self.may_reply(now) || self.state == AttemptState::Busy => self.current,
            _ => self.after(self.current),
        }
    }

    /// Retries at the current node. A small request is resent, which is harmless because the node
    /// drops duplicates. A fragmented request is expensive to resend, so the client only asks
    /// whether the node has it (rule 5 in the module docs).
    fn keep_waiting(&mut self, now: Time) {
        self.state = AttemptState::Unknown;
        self.due = now + self.interval(now, self.info.timeout);
        if !self.is_long() {
            self.steps.push(Step::Request(self.current));
        }
        if self.info.target == Target::Any {
            self.query(self.current);
        } else if self.is_long() {
            self.steps.push(Step::Query(self.current));
        }
    }

    /// Asks other nodes who the leader is: all of them the first time, and after that one at a
    /// time, in round-robin order (rule 6 in the module docs).
    fn query_others(&mut self) {
        if self.last_queried.is_none() {
            return self.query_all();
        }
        let next = self.next_to_query();
        if let Some(other) = [next, self.after(next)]
            .into_iter()
            .find(|id| *id != self.current)
        {
            self.query(other);
        }
    }

    fn next_to_query(&self) -> NodeId {
        self.after(self.last_queried.unwrap_or(self.current))
    }

    fn is_long(&self) -> bool {
        self.info.long.is_some()
    }

    /// Whether it is still worth waiting for a reply to the latest attempt.
    fn may_reply(&self, now: Time) -> bool {
        self.state == AttemptState::InProgress || self.is_open() && now < self.grace_end
    }

    fn ignores_query(&self) -> bool {
        self.state == AttemptState::Unknown
            && self.last_queried == Some(self.current)
            && !self.is_long()
    }

    /// Whether the current node is making no progress: it replied "busy", or its reply is overdue
    /// by a second beyond `grace_end`. For example, a node with a hung disk still answers leader
    /// queries, but serves no reads.
    fn stalls(&self, now: Time) -> bool {
        self.state == AttemptState::Busy || now >= self.grace_end + LONGEST
    }

    fn awaits_election(&self) -> bool {
        self.info.target == Target::Leader
            && self.state == AttemptState::Refused
            && self.named_leader.is_none()
    }

    /// Whether the presumed leader has given no sign of having received the request.
    fn misses_leader(&self) -> bool {
        let has_request = matches!(self.state, AttemptState::Busy | AttemptState::InProgress);
        self.info.target == Target::Leader && !has_request && !self.awaits_election()
    }

    /// Whether the latest attempt may still get a final reply.
    fn is_open(&self) -> bool {
        matches!(
            self.state,
            AttemptState::Unknown | AttemptState::NodeRuns | AttemptState::InProgress
        )
    }

    /// Looks for another node, because the current node has refused the request or its port is
    /// closed (rule 2 in the module docs).
    fn leave(&mut self, now: Time, state: AttemptState) {
        self.state = state;
        self.retry_soon(now);
        let next = self.after(self.current);
        match self.info.target {
            Target::Leader if self.last_queried.is_none() => self.query_all(),
            Target::Any if !self.tried.contains(&next) => self.send_to(now, next),
            _ => {}
        }
    }

    fn send_to(&mut self, now: Time, id: NodeId) {
        (self.current, self.state) = (id, AttemptState::Unknown);
        self.tried.insert(id);
        self.grace_end = self.grace_end_from(now);
        self.due = now + self.interval(now, self.info.timeout);
        self.steps.push(Step::Request(id));
    }

    fn query(&mut self, id: NodeId) {
        self.last_queried = Some(id);
        self.steps.push(Step::Query(id));
    }

    /// Asks all other nodes who the leader is, skipping the nodes whose port is closed.
    fn query_all(&mut self) {
        self.last_queried = Some(self.current);
        let others = self.nodes.difference(&self.closed);
        let others = others.filter(|&&id| id != self.current);
        self.steps.extend(others.copied().map(Step::Query));
    }

    /// The node after `id`, in round-robin order.
    pub(crate) fn after(&self, id: NodeId) -> NodeId {
        let later = self.nodes.iter().filter(|&&other| other > id);
        later.chain(&self.nodes).next().copied().unwrap_or(id)
    }

    /// Brings the next retry forward after a refusal, because there is no reply to wait for.
    fn retry_soon(&mut self, now: Time) {
        self.due = self.due.min(now + self.interval(now, SHORTEST));
    }

    /// The time until the next retry. It equals the request's elapsed time, so it doubles with each
    /// retry. It is capped so that the client notices quickly when the cluster recovers (rules 7
    /// and 9 in the module docs).
    fn interval(&self, now: Time, at_least: Duration) -> Duration {
        let taken = now.since(self.begun);
        let silence = self.latest_part.map_or(taken, |(_, at)| now.since(at));
        let grown = (silence / 4)
            .max(2 * self.longest_sender_gap)
            .min(taken / 4);
        let mut limit = DOUBLING_LIMIT.max(grown);
        if self.has_slow_leader(now) {
            limit = limit.max(self.info.request_timeout / SLOW_LEADER_RETRIES);
        }
        let wait = taken.min(limit).clamp(at_least, LONGEST);
        wait.mul_f64(self.info.jitter)
    }

    /// Whether to send the first retry to the same leader, and only ask the other nodes whether the
    /// leader has changed. The client does this if recent requests were slow, because the leader is
    /// then more likely overloaded than dead (rule 9 in the module docs).
    fn searches_by_queries(&self) -> bool {
        let was_slow = self.info.target == Target::Leader && self.info.timeout > UNMEASURED;
        was_slow && self.nodes.len() > 1 && !self.is_long()
    }

    /// Whether an unfragmented request is waiting at a leader that seems slow rather than dead.
    /// That is assumed once replies have kept naming the same leader for longer than a failover
    /// would take (rule 9 in the module docs).
    fn has_slow_leader(&self, now: Time) -> bool {
        let is_at_leader = self.named_leader == Some(self.current) && self.is_open();
        is_at_leader && now.since(self.named_since) >= FAILOVER && !self.is_long()
    }

    /// Returns the time until which the client waits for the current node, even if it is silent.
    /// For a fragmented request, that is the expected processing time plus two retry intervals, so
    /// that the client can ask whether the request arrived before uploading it again.
    fn grace_end_from(&self, now: Time) -> Time {
        if self.searches_by_queries() {
            return now + self.info.timeout * 2;
        }
        let timeouts = self.interval(now, self.info.timeout) * 2;
        let long = self.info.long.map(|work| timeouts + work);
        now + UNMEASURED.max(long.unwrap_or_default())
    }
}

/// Whether this outcome ends the request. Other outcomes make the client retry.
pub(crate) fn is_final(outcome: &Outcome) -> bool {
    !matches!(
        outcome,
        Outcome::NotLeader { .. }
            | Outcome::Busy
            | Outcome::Undecided
            | Outcome::Refused(Refused::Removed)
    )
}

#[cfg(test)]
mod tests;
