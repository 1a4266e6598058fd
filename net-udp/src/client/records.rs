//! What a call has sent to each address and heard from it. A plain value that explains a timeout.
//!
//! A node says nothing while it works on a request. So in a *last period* before the timeout, the
//! client [queries](crate::codec::leader_query) each address that may have a copy. Only activity in
//! that period counts, because a node may have fallen silent since an earlier one.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Time};

use super::error::LastResponse;
use crate::codec::Outcome;
use crate::fragment::Source;
use crate::round_trip::{LONGEST, SHORTEST};

/// The queries that each address gets in the last period. Some may be lost.
const QUERIES: u32 = 4;

pub(super) struct Records {
    by_address: BTreeMap<SocketAddr, Record>,
    /// The number of refusals so far. It orders them, because several may arrive at the same time.
    refusals: u64,
    /// The length of the last period: a third of the call's time, and at most a second.
    period: Duration,
    next_queries: Time,
}

#[derive(Default)]
struct Record {
    /// Whether a copy of the request was sent or reported here, and has not been refused since.
    may_have_copy: bool,
    /// When the latest copy was sent.
    sent_at: Option<Time>,
    /// What the node has last done with that copy.
    activity: Option<Activity>,
    /// The most telling refusal that gave the search no leader to follow.
    refusal: Option<Refusal>,
    /// When the node last refused without naming a leader, even if the search ignored that answer.
    leaderless_at: Option<Time>,
}

/// How far a copy of the request has come at a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Receiving,
    Working,
    Answering,
}

#[derive(Clone, Copy)]
struct Activity {
    node: NodeId,
    stage: Stage,
    at: Time,
    /// From then on, the node counts as silent.
    expires: Time,
}

#[derive(Clone, Copy)]
struct Refusal {
    response: LastResponse,
    number: u64,
}

impl Records {
    pub(super) fn new(now: Time, until: Time) -> Records {
        let time = until.since(now);
        let period = LONGEST.min(time / 3);
        Records {
            by_address: BTreeMap::new(),
            refusals: 0,
            period,
            next_queries: now + (time - period),
        }
    }

    pub(super) fn next_queries(&self) -> Time {
        self.next_queries
    }

    /// The addresses to query now.
    pub(super) fn take_queries(&mut self, now: Time) -> Vec<SocketAddr> {
        if now < self.next_queries {
            return Vec::new();
        }
        self.next_queries = now + SHORTEST.max(self.period / QUERIES);
        let with_copy = self.by_address.iter().filter(|(_, it)| it.may_have_copy);
        with_copy.map(|(address, _)| *address).collect()
    }

    pub(super) fn on_sent(&mut self, now: Time, to: SocketAddr) {
        let record = self.by_address.entry(to).or_default();
        (record.may_have_copy, record.sent_at) = (true, Some(now));
        // A node acknowledges each copy, so the time between two copies is no gap of the link. The
        // fragments of an answer do not depend on further copies.
        if let Some(activity) = &mut record.activity
            && activity.stage != Stage::Answering
        {
            activity.at = now;
        }
    }

    /// When the latest copy was sent to this address.
    pub(super) fn sent_at(&self, to: SocketAddr) -> Option<Time> {
        self.by_address.get(&to)?.sent_at
    }

    /// No node of the client's cluster listens at this address.
    pub(super) fn on_closed(&mut self, address: SocketAddr) {
        if let Some(record) = self.by_address.get_mut(&address) {
            record.forget_copy();
        }
    }

    /// An ack or a part of an answer has arrived. On a slow link the next one may take longer than
    /// the last period, so the activity lasts for twice the latest gap at this address.
    pub(super) fn on_part(&mut self, now: Time, (node, address): Source, stage: Stage) {
        if let Some(record) = self.by_address.get_mut(&address)
            && record.may_have_copy
        {
            let previous = record.activity.filter(|it| it.is(node, stage));
            let latest_gap = previous.map_or(Duration::ZERO, |it| now.since(it.at));
            record.renew(now, node, stage, self.period.max(2 * latest_gap));
        }
    }

    /// A node has answered the request, or a query. The answer is not final.
    pub(super) fn on_answer(&mut self, now: Time, from: Source, outcome: &Outcome, to_query: bool) {
        let (node, record) = (from.0, self.by_address.entry(from.1).or_default());
        if to_query && *outcome == Outcome::Busy {
            record.may_have_copy = true;
            return record.renew(now, node, Stage::Working, self.period);
        }
        if !matches!(outcome, Outcome::NotLeader { leader: Some(_) }) {
            record.leaderless_at = Some(now);
        }
        if to_query {
            record.activity.take_if(|it| it.is(node, Stage::Working));
        } else {
            record.forget_copy();
        }
    }

    /// Stores a refusal. A leader that has said that it is busy does not count as silent.
    pub(super) fn on_refusal(&mut self, address: SocketAddr, response: LastResponse) {
        if let LastResponse::SilentLeader { leader, .. } = response
            && self.best_refusal() == LastResponse::Busy(leader)
        {
            return;
        }
        self.refusals += 1;
        let (number, record) = (self.refusals, self.by_address.entry(address).or_default());
        let refusal = Refusal { response, number };
        if record.refusal.is_none_or(|it| it.rank() < refusal.rank()) {
            record.refusal = Some(refusal);
        }
    }

    /// Reports the furthest activity that lasts at the timeout, or else a refusal. A recent refusal
    /// comes first, unless its node has the request by now: an active node may be cut off from the
    /// cluster.
    pub(super) fn explain_timeout(&self, until: Time) -> LastResponse {
        use LastResponse::{Busy, NoLeader, Removed, Undecided};
        let (records, refusal) = (self.by_address.values(), self.best_refusal());
        let activities = records.clone().filter_map(|record| record.activity);
        let lasting = activities.filter(|it| it.expires >= until);
        let Some(activity) = lasting.max_by_key(|it| (it.stage, it.at)) else {
            return refusal;
        };
        let mut times = records.filter_map(|record| record.leaderless_at);
        if let NoLeader(id) | Busy(id) | Undecided(id) | Removed(id) = refusal
            && times.any(|at| at + self.period >= until)
            && !activity.is(id, Stage::Working)
        {
            return refusal;
        }
        match activity.stage {
            Stage::Receiving => LastResponse::RequestInTransit(activity.node),
            Stage::Working => LastResponse::Working(activity.node),
            Stage::Answering => LastResponse::AnswerInTransit(activity.node),
        }
    }

    fn best_refusal(&self) -> LastResponse {
        let refusals = self.by_address.values().filter_map(|record| record.refusal);
        let best = refusals.max_by_key(Refusal::rank);
        best.map_or(LastResponse::Nothing, |refusal| refusal.response)
    }
}

impl Record {
    fn forget_copy(&mut self) {
        (self.may_have_copy, self.activity) = (false, None);
    }

    /// Stores an activity that lasts for this time, unless one of a later stage still lasts.
    fn renew(&mut self, now: Time, node: NodeId, stage: Stage, lasts: Duration) {
        if (self.activity).is_none_or(|it| it.stage <= stage || it.expires <= now) {
            self.activity = Some(Activity {
                node,
                stage,
                at: now,
                expires: now + lasts,
            });
        }
    }
}

impl Activity {
    fn is(&self, node: NodeId, stage: Stage) -> bool {
        (self.node, self.stage) == (node, stage)
    }
}

impl Refusal {
    /// The client's own cluster tells more than another one, and a later refusal more than an
    /// earlier one.
    fn rank(&self) -> (bool, u64) {
        let is_own = !matches!(self.response, LastResponse::OtherCluster(_));
        (is_own, self.number)
    }
}
