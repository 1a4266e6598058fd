//! Tracks what an exchange has sent to and heard from each address, so that a timeout error can
//! name the likely cause. It does no I/O.
//!
//! A node sends nothing while it processes a request, so a slow node looks like a dead one. In the
//! *final period* before the deadline, the client therefore [queries](crate::codec::leader_query)
//! each address that may have the request. Only activity in that period counts, because a node that
//! was active earlier may have failed since.
//!
//! A node that holds a read but knows no leader is not reported as `Working`.
//!
//! The final period is the last third of the timeout or the last second, whichever is shorter.
//!
//! If a single fragment takes about a third of the timeout, a dead node can also seem to be
//! sending.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Time};

use crate::client::error::LastResponse;
use crate::codec::Outcome;
use crate::fragment::Source;
use crate::round_trip::{LONGEST, SHORTEST};

/// How many times a node is asked about the request shortly before the deadline. Several queries
/// are sent because some may be lost.
const QUERIES: u32 = 4;

pub(crate) struct Records {
    by_address: BTreeMap<SocketAddr, Record>,
    /// Counts the refusals, to give each a sequence number. Timestamps could not order them,
    /// because several may arrive at the same time.
    refusals: u64,
    /// How long before the deadline the client starts asking nodes about the request: a third of
    /// the request's time, but at most one second.
    period: Duration,
    next_queries: Time,
}

#[derive(Default)]
struct Record {
    /// Whether the node may have the request: the client sent it there or the node reported having
    /// it, and the node has not refused it since.
    may_have_request: bool,
    /// When the request was last sent to this address.
    sent_at: Option<Time>,
    /// The latest sign that the node is receiving, processing or answering the request.
    activity: Option<Activity>,
    /// The most informative refusal from this address. Redirects that were followed do not count.
    refusal: Option<Refusal>,
    /// When the node last refused the request without naming a leader. Unlike `refusal`, this
    /// includes replies that the retry policy ignored.
    leaderless_at: Option<Time>,
    /// The attempts to this address that no reply has accounted for.
    unanswered: u32,
    has_replied: bool,
}

/// How far a node has got with the request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Receiving,
    Working,
    Answering,
}

#[derive(Clone, Copy)]
struct Activity {
    node: NodeId,
    stage: Stage,
    at: Time,
    /// After this time, the activity is stale and the node counts as unresponsive.
    expires: Time,
}

#[derive(Clone, Copy)]
struct Refusal {
    response: LastResponse,
    number: u64,
}

impl Records {
    pub(crate) fn new(now: Time, until: Time) -> Records {
        let time = until.since(now);
        let period = LONGEST.min(time / 3);
        Records {
            by_address: BTreeMap::new(),
            refusals: 0,
            period,
            next_queries: now + (time - period),
        }
    }

    /// Moves the final period, because the request now ends at `until`.
    pub(crate) fn extend(&mut self, until: Time) {
        let start = Time::ZERO + until.since(Time::ZERO + self.period);
        self.next_queries = self.next_queries.max(start);
    }

    pub(crate) fn next_queries(&self) -> Time {
        self.next_queries
    }

    /// Returns the addresses that are due to be asked whether they are processing the request. The
    /// list is empty until shortly before the request's deadline.
    pub(crate) fn take_queries(&mut self, now: Time) -> Vec<SocketAddr> {
        if now < self.next_queries {
            return Vec::new();
        }
        self.next_queries = now + SHORTEST.max(self.period / QUERIES);
        let with_request = self.by_address.iter().filter(|(_, it)| it.may_have_request);
        with_request.map(|(address, _)| *address).collect()
    }

    pub(crate) fn on_sent(&mut self, now: Time, to: SocketAddr) {
        let record = self.by_address.entry(to).or_default();
        (record.may_have_request, record.sent_at) = (true, Some(now));
        record.unanswered += 1;
        // Restart the measurement of the gap between acks. Otherwise `on_part` would mistake our
        // own pause before this retry for a slow link. If the node is already sending its reply,
        // keep measuring, because reply fragments do not wait for our retries.
        if let Some(activity) = &mut record.activity
            && activity.stage != Stage::Answering
        {
            activity.at = now;
        }
    }

    /// Records a reply to the request itself, whether it is final or not.
    pub(crate) fn on_reply(&mut self, from: SocketAddr, outcome: &Outcome) {
        let Some(record) = self.by_address.get_mut(&from) else {
            return;
        };
        let settles_attempt = match outcome {
            // The attempt's entry may still be committed.
            Outcome::Undecided => false,
            // After a refusal, this may be the notice of a new leader, which answers no attempt.
            Outcome::NotLeader { .. } => !record.has_replied,
            _ => true,
        };
        record.unanswered = record.unanswered.saturating_sub(settles_attempt.into());
        record.has_replied = true;
    }

    /// Whether an attempt may still be in the network, or in a log.
    pub(crate) fn has_unanswered_attempt(&self) -> bool {
        self.by_address.values().any(|record| record.unanswered > 0)
    }

    /// When the request was last sent to this address.
    pub(crate) fn sent_at(&self, to: SocketAddr) -> Option<Time> {
        self.by_address.get(&to)?.sent_at
    }

    /// Records that no node of the client's cluster listens at `address`, so the request is not
    /// there.
    pub(crate) fn on_closed(&mut self, address: SocketAddr) {
        if let Some(record) = self.by_address.get_mut(&address) {
            record.forget_request();
        }
    }

    /// Records an ack or a reply fragment. The node then counts as active for
    /// `max(period, 2 × time since its previous such datagram)`. The second term allows for the
    /// long gaps on a slow link. For a reply's first fragment, that time starts at the request.
    pub(crate) fn on_part(&mut self, now: Time, (node, address): Source, stage: Stage) {
        if let Some(record) = self.by_address.get_mut(&address)
            && record.may_have_request
        {
            let previous = record.activity.filter(|it| it.is(node, stage));
            let requested = record.sent_at.filter(|_| stage == Stage::Answering);
            let gap_start = previous.map(|it| it.at).or(requested);
            let latest_gap = gap_start.map_or(Duration::ZERO, |at| now.since(at));
            record.renew(now, node, stage, self.period.max(2 * latest_gap));
        }
    }

    /// Records a non-final reply, such as "busy" or "not leader". `to_query` is true if it answers
    /// a leader query, where "busy" means that the node is processing the request.
    pub(crate) fn on_answer(&mut self, now: Time, from: Source, outcome: &Outcome, to_query: bool) {
        let (node, record) = (from.0, self.by_address.entry(from.1).or_default());
        if to_query && *outcome == Outcome::Busy {
            record.may_have_request = true;
            return record.renew(now, node, Stage::Working, self.period);
        }
        if !matches!(outcome, Outcome::NotLeader { leader: Some(_) }) {
            record.leaderless_at = Some(now);
        }
        if to_query {
            record.activity.take_if(|it| it.is(node, Stage::Working));
        } else {
            record.forget_request();
        }
    }

    /// Stores a refusal as a possible explanation for a timeout. Ignores a follower's redirect to a
    /// leader that has already replied "busy", because the error would then wrongly report that
    /// leader as silent.
    pub(crate) fn on_refusal(&mut self, address: SocketAddr, response: LastResponse) {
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

    /// Chooses what a timeout error reports, in this order of preference:
    ///
    /// 1. A recent refusal such as "no leader", unless the refusing node has since started to
    ///    process the request. This comes first because a node that looks active may be
    ///    partitioned.
    /// 2. Of the nodes still active at the deadline, the one that got furthest with the request.
    /// 3. The most informative refusal, however old.
    pub(crate) fn explain_timeout(&self, until: Time) -> LastResponse {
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
    fn forget_request(&mut self) {
        (self.may_have_request, self.activity) = (false, None);
    }

    /// Records that the node is at `stage`, valid for the duration `lasts`. Does nothing if a later
    /// stage is already recorded and has not expired.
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
    /// Ranks refusals by how well they explain a timeout. Those from the client's own cluster rank
    /// above those from other clusters, and then newer ones above older ones.
    fn rank(&self) -> (bool, u64) {
        let is_own = !matches!(self.response, LastResponse::OtherCluster(_));
        (is_own, self.number)
    }
}
