//! Decides to which node a request is sent, and when. A plain value without sockets and clocks.
//!
//! 1. The request follows a named leader at once, but returns to a node only if that names itself.
//! 2. After a refusal or a closed port, a request for any node goes to the next one, if that is
//!    untried. For the leader, all others get a [query](crate::codec::leader_query), which they
//!    answer again when the leader changes. So timeouts only make up for losses and older nodes.
//! 3. At a timeout, the request goes to the named leader. Without one, it stays at a node that is
//!    busy or may still reply, and otherwise goes to the next one.
//! 4. A request for any node also leaves one that ignores a query, is busy, or stalls.
//! 5. A query replaces a long request while its node may still reply, or no leader is known.
//! 6. While the leader is missed, a timeout also queries the others: first all, then one in turn.
//! 7. The time between two timeouts grows with the time that the search has taken. While an
//!    answer arrives, only the pauses between its parts count.
//! 8. A request for any node stays with the sender of the [preferred answer](super::answers). If
//!    that is too slow, the others get the request in turn: each twice, because it may be lost.
//! 9. A slow leader gets fewer datagrams. If earlier replies were slow, a short request stays there
//!    beyond its first timeout. If the leader outlasts a failover, the waits double further,
//!    up to a tenth of the call's timeout.

use std::collections::BTreeSet;
use std::time::Duration;

use biglock::{NodeId, Time};

use super::error::LastResponse;
use crate::codec::{Outcome, Refused};
use crate::round_trip::{LONGEST, SHORTEST, UNMEASURED};

/// The time between two timeouts doubles up to this limit. Later it is a quarter of the time that
/// the search has taken.
const DOUBLING_LIMIT: Duration = Duration::from_millis(160);

/// With the default timeouts, no node names a failed leader for this long.
const FAILOVER: Duration = Duration::from_millis(750);

/// A leader that seems slow may only be unreachable for a moment. So the backoff for a slow leader
/// leaves time for about this many retries within the call's timeout.
const SLOW_LEADER_RETRIES: u32 = 10;

/// How often a request follows a named leader between two timeouts. Nodes may contradict each
/// other for a while.
const MAX_HOPS: u32 = 4;

/// The node that must process a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The leader, which may change.
    Leader,
    /// Any node.
    Any,
    /// This node.
    Only(NodeId),
}

impl Target {
    /// The one node that may answer, if the request has one.
    pub(super) fn only(self) -> Option<NodeId> {
        match self {
            Target::Only(id) => Some(id),
            _ => None,
        }
    }
}

/// What the client must do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Request(NodeId),
    Query(NodeId),
    /// The node does not answer, so it may have moved.
    TryOtherAddress(NodeId),
}

/// What is known about the latest copy of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CopyState {
    /// Its node has sent nothing since the latest timeout.
    Unknown,
    /// Its node has answered a query since the latest timeout.
    NodeRuns,
    /// Its node has shown since the latest timeout that it processes the request.
    InProgress,
    /// Its node may accept it later.
    Busy,
    /// Its node cannot process it.
    Refused,
    /// The port of its node is closed.
    Closed,
}

/// What a search needs to know about its request.
#[derive(Clone, Copy)]
pub(super) struct RequestInfo {
    pub(super) target: Target,
    /// The time within which a reply usually arrives.
    pub(super) timeout: Duration,
    /// The configured timeout of the whole call.
    pub(super) call_timeout: Duration,
    /// If the request is sent in fragments, the time that a node may need for its bytes.
    pub(super) long: Option<Duration>,
    /// From 1 to 1.5. It stretches all times, so that clients do not repeat at the same moment.
    pub(super) jitter: f64,
}

/// The search for a node that gives a final answer to one request.
pub(super) struct Search {
    info: RequestInfo,
    nodes: BTreeSet<NodeId>,
    begun: Time,
    /// The node that is believed to have the latest copy, or gets it with the next steps.
    current: NodeId,
    state: CopyState,
    /// Until this time, silence is no reason to send a long message again or to give up the node.
    grace_end: Time,
    /// The next timeout.
    due: Time,
    /// The leader according to the latest answer, and since when all answers have named it.
    named_leader: Option<NodeId>,
    named_since: Time,
    tried: BTreeSet<NodeId>,
    closed: BTreeSet<NodeId>,
    /// The node that got the latest query.
    last_queried: Option<NodeId>,
    /// All nodes that this search has queried. The client also sends queries for other purposes.
    all_queried: BTreeSet<NodeId>,
    /// The number of copies that were sent because an answer was too slow.
    extra_copies: usize,
    /// The sender and the time of the latest part of an answer.
    latest_part: Option<(NodeId, Time)>,
    /// The longest time between two parts in a row from one sender, in the whole call. A shorter
    /// silence is no sign that a sender has failed.
    longest_sender_gap: Duration,
    /// How often the request has followed a named leader since the latest timeout.
    hops: u32,
    /// Whether the call has begun its [last queries](super::records) before it times out.
    is_near_deadline: bool,
    steps: Vec<Step>,
}

impl Search {
    /// Begins at the node `first`.
    pub(super) fn new(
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
            state: CopyState::Unknown,
            grace_end: now,
            due: now,
            named_leader: None,
            named_since: now,
            tried: BTreeSet::new(),
            closed: BTreeSet::new(),
            last_queried: None,
            all_queried: BTreeSet::new(),
            extra_copies: 0,
            latest_part: None,
            longest_sender_gap: Duration::ZERO,
            hops: 0,
            is_near_deadline: false,
            steps: Vec::new(),
        };
        search.send_to(now, first);
        search
    }

    pub(super) fn take_steps(&mut self) -> Vec<Step> {
        for step in &self.steps {
            if let Step::Query(id) = step {
                self.all_queried.insert(*id);
            }
        }
        std::mem::take(&mut self.steps)
    }

    /// When to call [`on_timeout`](Search::on_timeout).
    pub(super) fn due(&self) -> Time {
        self.due
    }

    pub(super) fn begun(&self) -> Time {
        self.begun
    }

    /// Whether an answer of this node counts.
    pub(super) fn accepts(&self, from: NodeId) -> bool {
        !matches!(self.info.target, Target::Only(id) if id != from)
    }

    pub(super) fn target(&self) -> Target {
        self.info.target
    }

    pub(super) fn current(&self) -> NodeId {
        self.current
    }

    /// Whether the time of a request with so many copies shows how long the cluster usually takes.
    pub(super) fn is_typical(&self, sent: u32) -> bool {
        let has_searched = self.tried.len() != 1 || sent > 1 && self.searches_by_queries();
        !has_searched && !self.is_long() && self.is_open()
    }

    /// Replaces the nodes that have an address.
    pub(super) fn set_nodes(&mut self, nodes: impl Iterator<Item = NodeId>) {
        self.nodes = nodes.collect();
        self.named_leader = self.named_leader.filter(|id| self.nodes.contains(id));
    }

    /// The latest copy has reached this node, and not the one for which it was meant.
    pub(super) fn on_other_node(&mut self, now: Time, id: NodeId) {
        if self.info.target.only().is_some() {
            return self.leave(now, CopyState::Refused);
        }
        self.tried.remove(&self.current);
        self.tried.insert(id);
        if self.all_queried.contains(&self.current) {
            self.all_queried.insert(id);
        }
        self.current = id;
    }

    /// Sends the request to the current node again, as one datagram.
    pub(super) fn send_whole(&mut self, now: Time) {
        self.info.long = None;
        self.send_again(now);
    }

    pub(super) fn send_again(&mut self, now: Time) {
        self.send_to(now, self.current);
    }

    /// A part of a long message has arrived, of the request or of its reply. The timeout restarts.
    pub(super) fn on_progress(&mut self, now: Time) {
        self.info.long.get_or_insert_default();
        self.grace_end = self.grace_end.max(self.grace_end_from(now));
        self.due = now + self.interval(now, self.info.timeout);
    }

    /// A part of this node's answer has arrived, which postpones the next timeout (rule 7).
    pub(super) fn on_part_of_answer(&mut self, now: Time, from: NodeId) {
        if let Some((sender, at)) = self.latest_part.replace((from, now))
            && sender == from
        {
            self.longest_sender_gap = self.longest_sender_gap.max(now.since(at));
        }
        self.on_progress(now);
    }

    /// The client prefers the answer of this node. Returns whether the search moves there.
    pub(super) fn follow_sender(&mut self, id: NodeId) -> bool {
        let follows = self.info.target == Target::Any && self.nodes.contains(&id);
        if follows {
            (self.current, self.state) = (id, CopyState::Unknown);
        }
        follows
    }

    /// The answer of this node would not arrive in time (rule 8).
    pub(super) fn on_slow_sender(&mut self, now: Time, id: NodeId) {
        let others = self.nodes.iter().filter(|other| **other != id);
        if self.info.target == Target::Any
            && let Some(&next) = others.clone().chain(others).nth(self.extra_copies)
        {
            self.extra_copies += 1;
            self.send_to(now, next);
        }
    }

    /// The call is about to time out, and has asked a node whether it has the request.
    pub(super) fn on_last_query(&mut self) {
        self.is_near_deadline = true;
    }

    /// No process listens at the address of this node.
    pub(super) fn on_closed(&mut self, now: Time, id: NodeId) {
        let is_new = self.closed.insert(id);
        if id != self.current || self.state == CopyState::Closed {
            return;
        }
        if is_new {
            // Earlier queries may have found the process still running.
            self.last_queried = None;
        }
        self.leave(now, CopyState::Closed);
    }

    /// A node has answered the request, or a query. The answer is [not final](is_final). Returns
    /// the refusal that would explain a timeout, if the answer is one.
    pub(super) fn on_answer(
        &mut self,
        now: Time,
        from: NodeId,
        outcome: &Outcome,
        to_query: bool,
    ) -> Option<LastResponse> {
        self.closed.remove(&from);
        // A node that has no leader, or another one, may still serve a request for any node.
        // So its answer to a query of the binding or of the records must not move the search.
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
                    self.state = CopyState::InProgress;
                }
                return None;
            }
            Outcome::Busy => {
                if is_current {
                    self.state = CopyState::Busy;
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
            self.leave(now, CopyState::Refused);
        }
        Some(refusal)
    }

    /// A node has named the leader, which may be the node itself (rule 1).
    fn on_leader(&mut self, now: Time, from: NodeId, leader: NodeId) -> Option<LastResponse> {
        let is_current = from == self.current;
        if is_current && self.state == CopyState::Unknown {
            self.state = CopyState::NodeRuns;
        }
        if self.info.target != Target::Leader {
            return None;
        }
        if self.named_leader != Some(leader) {
            self.named_since = now;
        }
        self.named_leader = self.nodes.get(&leader).copied();
        // A leader that has the request answers a query with `Busy`. If it names itself instead,
        // the request was probably lost, and near the deadline the retry timer may fire too late.
        let is_lost = from == leader && self.is_near_deadline && !self.is_long();
        let has_request = leader == self.current && self.is_open() && !is_lost;
        // A node that has failed this request counts again if it states itself that it leads.
        let may_lead = from == leader || !self.tried.contains(&leader);
        if self.named_leader.is_some() && !has_request && may_lead && self.hops < MAX_HOPS {
            self.hops += 1;
            self.send_to(now, leader);
            return None;
        }
        if is_current && from != leader {
            self.leave(now, CopyState::Refused);
        }
        (from != leader).then_some(LastResponse::SilentLeader { from, leader })
    }

    /// Repeats the request, to the same node or to another one.
    pub(super) fn on_timeout(&mut self, now: Time) {
        self.hops = 0;
        let (may_reply, misses_leader) = (self.may_reply(now), self.misses_leader());
        if self.state == CopyState::Unknown && !may_reply {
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

    /// The node for the request after a timeout (rules 3 and 4).
    fn next_node(&self, now: Time) -> NodeId {
        match (self.info.target, self.named_leader) {
            (Target::Only(id), _) | (Target::Leader, Some(id)) => id,
            (Target::Any, _) if self.ignores_query() || self.stalls(now) => {
                self.after(self.current)
            }
            _ if self.may_reply(now) || self.state == CopyState::Busy => self.current,
            _ => self.after(self.current),
        }
    }

    /// Asks the current node again (rule 5). It drops a copy of a request that it has.
    fn keep_waiting(&mut self, now: Time) {
        self.state = CopyState::Unknown;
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

    /// Queries all other nodes, or else the next one in turn (rule 6).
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

    /// Whether it is worth waiting for the reply to the latest copy.
    fn may_reply(&self, now: Time) -> bool {
        self.state == CopyState::InProgress || self.is_open() && now < self.grace_end
    }

    fn ignores_query(&self) -> bool {
        self.state == CopyState::Unknown
            && self.last_queried == Some(self.current)
            && !self.is_long()
    }

    /// Whether the current node answers queries but serves no read, as with a hung disk.
    fn stalls(&self, now: Time) -> bool {
        self.state == CopyState::Busy || now >= self.grace_end + LONGEST
    }

    fn awaits_election(&self) -> bool {
        self.info.target == Target::Leader
            && self.state == CopyState::Refused
            && self.named_leader.is_none()
    }

    /// Whether the supposed leader gives no sign that it has the request.
    fn misses_leader(&self) -> bool {
        let has_request = matches!(self.state, CopyState::Busy | CopyState::InProgress);
        self.info.target == Target::Leader && !has_request && !self.awaits_election()
    }

    /// Whether the latest copy may still get a final answer.
    fn is_open(&self) -> bool {
        matches!(
            self.state,
            CopyState::Unknown | CopyState::NodeRuns | CopyState::InProgress
        )
    }

    /// Looks for another node, because the current one cannot process the request (rule 2).
    fn leave(&mut self, now: Time, state: CopyState) {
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
        (self.current, self.state) = (id, CopyState::Unknown);
        self.tried.insert(id);
        self.grace_end = self.grace_end_from(now);
        self.due = now + self.interval(now, self.info.timeout);
        self.steps.push(Step::Request(id));
    }

    fn query(&mut self, id: NodeId) {
        self.last_queried = Some(id);
        self.steps.push(Step::Query(id));
    }

    /// Sends a query to all other nodes. The successor of the leader is among them.
    fn query_all(&mut self) {
        self.last_queried = Some(self.current);
        let others = self.nodes.difference(&self.closed);
        let others = others.filter(|&&id| id != self.current);
        self.steps.extend(others.copied().map(Step::Query));
    }

    /// The next node in turn.
    pub(super) fn after(&self, id: NodeId) -> NodeId {
        let later = self.nodes.iter().filter(|&&other| other > id);
        later.chain(&self.nodes).next().copied().unwrap_or(id)
    }

    /// Shortens the timeout after a refusal, because no reply is on its way.
    fn retry_soon(&mut self, now: Time) {
        self.due = self.due.min(now + self.interval(now, SHORTEST));
    }

    /// The time until the next timeout. It is as long as the search has taken so far, so the number
    /// of datagrams grows with the logarithm of an outage (rule 7).
    fn interval(&self, now: Time, at_least: Duration) -> Duration {
        let taken = now.since(self.begun);
        let silence = self.latest_part.map_or(taken, |(_, at)| now.since(at));
        let grown = (silence / 4)
            .max(2 * self.longest_sender_gap)
            .min(taken / 4);
        let mut limit = DOUBLING_LIMIT.max(grown);
        if self.has_slow_leader(now) {
            limit = limit.max(self.info.call_timeout / SLOW_LEADER_RETRIES);
        }
        let wait = taken.min(limit).clamp(at_least, LONGEST);
        wait.mul_f64(self.info.jitter)
    }

    /// Whether the other nodes get only queries at the first timeout, and no copy (rule 9).
    fn searches_by_queries(&self) -> bool {
        let was_slow = self.info.target == Target::Leader && self.info.timeout > UNMEASURED;
        was_slow && self.nodes.len() > 1 && !self.is_long()
    }

    /// Whether a short request waits at a node that has led for longer than a failover (rule 9).
    fn has_slow_leader(&self, now: Time) -> bool {
        let is_at_leader = self.named_leader == Some(self.current) && self.is_open();
        is_at_leader && now.since(self.named_since) >= FAILOVER && !self.is_long()
    }

    /// The grace for a long message includes two timeouts, so that the node can answer a query.
    fn grace_end_from(&self, now: Time) -> Time {
        if self.searches_by_queries() {
            return now + self.info.timeout * 2;
        }
        let timeouts = self.interval(now, self.info.timeout) * 2;
        let long = self.info.long.map(|work| timeouts + work);
        now + UNMEASURED.max(long.unwrap_or_default())
    }
}

/// Whether this answer to a request ends the search.
pub(super) fn is_final(outcome: &Outcome) -> bool {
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
