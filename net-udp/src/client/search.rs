//! Decides to which node a request is sent, and when. A plain value without sockets and clocks.
//!
//! If a reply is overdue, or a port is closed, the client sends a small
//! [query](crate::codec::leader_query) to the other nodes. Each checks whether its leader still
//! runs, answers, and answers again as soon as the leader changes. So the client need not poll, and
//! its timer only makes up for lost datagrams and for nodes of earlier releases.

use std::collections::BTreeSet;
use std::time::Duration;

use biglock::{NodeId, Time};

use super::error::LastResponse;
use crate::codec::{Outcome, Refused};
use crate::round_trip::{LONGEST, SHORTEST, UNMEASURED};

/// The time between two timeouts doubles up to this, and then grows with a quarter of the time.
const SLOW: Duration = Duration::from_millis(160);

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
    /// Nothing since the latest timeout.
    Unknown,
    /// Its node has answered a query since then.
    NodeRuns,
    /// Its node has shown since then that it processes the request.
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
    /// If the request is sent in fragments, the time that a node may need for its bytes.
    pub(super) long: Option<Duration>,
    /// From 1 to 1.5. It stretches all times, so that clients do not repeat at the same moment.
    pub(super) stretch: f64,
}

/// The search for a node that gives a final answer to one request.
pub(super) struct Search {
    info: RequestInfo,
    nodes: BTreeSet<NodeId>,
    begun: Time,
    /// The node that got the latest copy.
    current: NodeId,
    state: CopyState,
    /// Until then, silence is no reason to send a long message again or to give up the node.
    grace_end: Time,
    /// The next timeout.
    due: Time,
    /// The leader according to the latest answer.
    named: Option<NodeId>,
    tried: BTreeSet<NodeId>,
    closed: BTreeSet<NodeId>,
    /// The node that got the latest query.
    queried: Option<NodeId>,
    hops: u32,
    last_response: LastResponse,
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
            named: None,
            tried: BTreeSet::new(),
            closed: BTreeSet::new(),
            queried: None,
            hops: 0,
            last_response: LastResponse::Nothing,
            steps: Vec::new(),
        };
        search.send_to(now, first);
        search
    }

    pub(super) fn take_steps(&mut self) -> Vec<Step> {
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

    pub(super) fn is_for_one_node(&self) -> bool {
        matches!(self.info.target, Target::Only(_))
    }

    pub(super) fn current(&self) -> NodeId {
        self.current
    }

    pub(super) fn last_response(&self) -> LastResponse {
        self.last_response
    }

    /// Whether the time of this request shows how long the cluster usually takes.
    pub(super) fn is_typical(&self) -> bool {
        self.tried.len() == 1 && self.info.long.is_none() && self.is_open()
    }

    /// Replaces the nodes that have an address.
    pub(super) fn set_nodes(&mut self, nodes: impl Iterator<Item = NodeId>) {
        self.nodes = nodes.collect();
        self.named = self.named.filter(|id| self.nodes.contains(id));
    }

    /// The latest copy has reached this node, and not the one for which it was meant.
    pub(super) fn on_other_node(&mut self, now: Time, id: NodeId) {
        if self.is_for_one_node() {
            return self.leave(now, CopyState::Refused);
        }
        self.tried.remove(&self.current);
        self.tried.insert(id);
        self.current = id;
    }

    /// Sends the request to the current node again, as one datagram.
    pub(super) fn send_whole(&mut self, now: Time) {
        self.info.long = None;
        self.send_to(now, self.current);
    }

    /// A part of a long message has arrived, of the request or of its reply.
    pub(super) fn on_progress(&mut self, now: Time) {
        self.info.long.get_or_insert_default();
        self.grace_end = self.grace_end.max(self.grace_end_from(now));
        self.due = now + self.interval(now, self.info.timeout);
    }

    /// No process listens at the address of this node.
    pub(super) fn on_closed(&mut self, now: Time, id: NodeId) {
        let is_new = self.closed.insert(id);
        if id != self.current || self.state == CopyState::Closed {
            return;
        }
        if is_new {
            // Earlier queries may have found the process still running.
            self.queried = None;
        }
        self.leave(now, CopyState::Closed);
    }

    /// A node has answered the request, or a query. The answer is [not final](is_final).
    pub(super) fn on_answer(&mut self, now: Time, from: NodeId, outcome: &Outcome, to_query: bool) {
        self.closed.remove(&from);
        let is_current = from == self.current;
        self.last_response = match *outcome {
            Outcome::NotLeader {
                leader: Some((leader, _)),
            } => return self.on_leader(now, from, leader),
            Outcome::Busy if to_query => {
                if is_current && self.is_open() {
                    self.state = CopyState::InProgress;
                }
                return;
            }
            Outcome::Busy => {
                if is_current {
                    self.state = CopyState::Busy;
                    self.retry_soon(now);
                }
                self.last_response = LastResponse::Busy(from);
                return;
            }
            Outcome::Undecided => LastResponse::Undecided(from),
            Outcome::Refused(_) => LastResponse::Removed(from),
            _ => LastResponse::NoLeader(from),
        };
        self.named = None;
        if is_current {
            self.leave(now, CopyState::Refused);
        }
    }

    /// A node has named the leader, which may be the node itself.
    fn on_leader(&mut self, now: Time, from: NodeId, leader: NodeId) {
        let is_current = from == self.current;
        if is_current && self.state == CopyState::Unknown {
            self.state = CopyState::NodeRuns;
        }
        if self.info.target != Target::Leader {
            return;
        }
        self.named = self.nodes.get(&leader).copied();
        let has_request = leader == self.current && self.is_open();
        // A node that has failed this request counts again if it states itself that it leads.
        let may_lead = from == leader || !self.tried.contains(&leader);
        if self.named.is_some() && !has_request && may_lead && self.hops < MAX_HOPS {
            self.hops += 1;
            return self.send_to(now, leader);
        }
        if from != leader && self.last_response != LastResponse::Busy(leader) {
            self.last_response = LastResponse::SilentLeader { from, leader };
        }
        if is_current && from != leader {
            self.leave(now, CopyState::Refused);
        }
    }

    /// Repeats the request, to the same node or to another one.
    pub(super) fn on_timeout(&mut self, now: Time) {
        self.hops = 0;
        let (current, state) = (self.current, self.state);
        let is_long = self.info.long.is_some();
        let is_waiting = self.is_open() && (state == CopyState::InProgress || now < self.grace_end);
        if state == CopyState::Unknown && !is_waiting {
            self.steps.push(Step::TryOtherAddress(current));
        }
        let ignores_queries =
            state == CopyState::Unknown && self.queried == Some(current) && !is_long;
        // A node whose state machine or disk hangs still answers, but it serves no read.
        let stalls = state == CopyState::Busy || now >= self.grace_end + LONGEST;
        let next = match (self.info.target, self.named) {
            (Target::Only(id), _) | (Target::Leader, Some(id)) => id,
            (Target::Any, _) if ignores_queries || stalls => self.after(current),
            _ if is_waiting || state == CopyState::Busy => current,
            // While no leader is known, queries are enough.
            (Target::Leader, None) if is_long && state == CopyState::Refused => {
                self.due = now + self.interval(now, SHORTEST);
                return self.query(self.after(self.queried.unwrap_or(current)));
            }
            _ => self.after(current),
        };
        if next == current && is_waiting {
            self.state = CopyState::Unknown;
            self.due = now + self.interval(now, self.info.timeout);
            if !is_long {
                // A node drops this copy if it has the first one.
                self.steps.push(Step::Request(current));
            }
            match self.info.target {
                Target::Any => self.query(current),
                _ if is_long => self.steps.push(Step::Query(current)),
                _ => {}
            }
        } else {
            self.send_to(now, next);
        }
        // A node that is busy runs. One that has refused is replaced by the next one in turn.
        let has_answered = matches!(state, CopyState::Busy | CopyState::InProgress)
            || state == CopyState::Refused && self.named.is_none();
        if self.info.target == Target::Leader && !has_answered && !self.query_all() {
            let mut other = self.after(self.queried.unwrap_or(next));
            if other == next {
                other = self.after(other);
            }
            if other != next {
                self.query(other);
            }
        }
    }

    /// Whether the latest copy may still get a final answer.
    fn is_open(&self) -> bool {
        matches!(
            self.state,
            CopyState::Unknown | CopyState::NodeRuns | CopyState::InProgress
        )
    }

    /// Looks for another node, because the current one cannot process the request.
    fn leave(&mut self, now: Time, state: CopyState) {
        self.state = state;
        self.retry_soon(now);
        let next = self.after(self.current);
        match self.info.target {
            Target::Leader => drop(self.query_all()),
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
        self.queried = Some(id);
        self.steps.push(Step::Query(id));
    }

    /// Sends a query to all other nodes, unless that was done before. The successor of the leader
    /// is among them. Returns whether it has sent them now.
    fn query_all(&mut self) -> bool {
        if self.queried.is_some() {
            return false;
        }
        self.queried = Some(self.current);
        let others = self.nodes.difference(&self.closed);
        let others = others.filter(|&&id| id != self.current);
        self.steps.extend(others.copied().map(Step::Query));
        true
    }

    /// The next node in turn.
    pub(super) fn after(&self, id: NodeId) -> NodeId {
        let later = self.nodes.iter().filter(|&&other| other > id);
        later.chain(&self.nodes).next().copied().unwrap_or(id)
    }

    /// No reply is on its way, so the usual time for one does not apply.
    fn retry_soon(&mut self, now: Time) {
        self.due = self.due.min(now + self.interval(now, SHORTEST));
    }

    /// The time until the next timeout. It is as long as the search has taken so far, so the number
    /// of datagrams grows with the logarithm of an outage.
    fn interval(&self, now: Time, at_least: Duration) -> Duration {
        let taken = now.since(self.begun);
        let wait = taken.min(SLOW.max(taken / 4)).clamp(at_least, LONGEST);
        wait.mul_f64(self.info.stretch)
    }

    /// For a long message, it includes two timeouts, so that the node can answer a query.
    fn grace_end_from(&self, now: Time) -> Time {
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
