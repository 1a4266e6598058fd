//! Whether a node still works on a request when its time ends. A plain value.
//!
//! A node says nothing while it has a request. So shortly before the timeout, the client
//! [queries](crate::codec::leader_query) each address that has not refused its copy. Only a sign
//! from that last period counts, because a node may have fallen silent since an earlier one.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Time};

use super::error::LastResponse;
use crate::codec::Outcome;
use crate::round_trip::{LONGEST, SHORTEST};

/// The queries that each address gets in the last period. Some may be lost.
const QUERIES: u32 = 4;

pub(super) struct Progress {
    /// The length of the last period: a third of the time, and at most a second.
    period: Duration,
    next_queries: Time,
    /// The addresses that may have a copy, each with its latest sign of work.
    holders: BTreeMap<SocketAddr, Option<Sign>>,
    /// When a node has last refused without naming a leader.
    refused: Option<Time>,
}

#[derive(Clone, Copy)]
struct Sign {
    response: LastResponse,
    at: Time,
    /// From then on, the node counts as silent.
    expires: Time,
}

impl Progress {
    pub(super) fn new(now: Time, until: Time) -> Progress {
        let time = until.since(now);
        let period = LONGEST.min(time / 3);
        Progress {
            period,
            next_queries: now + (time - period),
            holders: BTreeMap::new(),
            refused: None,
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
        self.holders.keys().copied().collect()
    }

    pub(super) fn on_sent(&mut self, now: Time, to: SocketAddr) {
        // A node acknowledges each copy, so the time between two says nothing about the link. The
        // parts of an answer do not depend on further copies.
        if let Some(sign) = self.holders.entry(to).or_default()
            && !matches!(sign.response, LastResponse::AnswerInTransit(_))
        {
            sign.at = now;
        }
    }

    /// No node of the client's cluster listens at this address.
    pub(super) fn on_closed(&mut self, address: SocketAddr) {
        self.holders.remove(&address);
    }

    /// A part of a long message has arrived. On a slow link, the next one may take long.
    pub(super) fn on_part(&mut self, now: Time, address: SocketAddr, response: LastResponse) {
        if let Some(sign) = self.holders.get_mut(&address) {
            let previous = sign.filter(|sign| sign.response == response);
            let gap = previous.map_or(Duration::ZERO, |sign| now.since(sign.at));
            renew(sign, now, response, self.period.max(2 * gap));
        }
    }

    /// A node has answered the request, or a query. The answer is not final.
    pub(super) fn on_answer(
        &mut self,
        now: Time,
        (from, address): (NodeId, SocketAddr),
        outcome: &Outcome,
        to_query: bool,
    ) {
        let working = LastResponse::Working(from);
        if to_query && *outcome == Outcome::Busy {
            let sign = self.holders.entry(address).or_default();
            return renew(sign, now, working, self.period);
        }
        if !matches!(outcome, Outcome::NotLeader { leader: Some(_) }) {
            self.refused = Some(now);
        }
        if !to_query {
            self.holders.remove(&address);
        } else if let Some(sign) = self.holders.get_mut(&address) {
            sign.take_if(|sign| sign.response == working);
        }
    }

    /// What to report at the timeout, if `heard` was the last refusal. A recent one stays, unless
    /// its node has the request by now: another node that has it may be cut off from the cluster.
    pub(super) fn report(&self, until: Time, heard: LastResponse) -> LastResponse {
        use LastResponse::{Busy, NoLeader, Removed, Undecided, Working};
        let signs = self.holders.values().flatten();
        let recent = signs.filter(|sign| sign.expires >= until);
        let Some(sign) = recent.max_by_key(|sign| (stage(sign.response), sign.at)) else {
            return heard;
        };
        let is_recent = self.refused.is_some_and(|at| at + self.period >= until);
        match heard {
            NoLeader(id) | Busy(id) | Undecided(id) | Removed(id)
                if is_recent && sign.response != Working(id) =>
            {
                heard
            }
            _ => sign.response,
        }
    }
}

/// Stores a sign that lasts for this time, unless one of a later stage still lasts.
fn renew(sign: &mut Option<Sign>, now: Time, response: LastResponse, lasts: Duration) {
    if sign.is_none_or(|sign| stage(sign.response) <= stage(response) || sign.expires <= now) {
        let (at, expires) = (now, now + lasts);
        *sign = Some(Sign {
            response,
            at,
            expires,
        });
    }
}

/// How far a request has come. Further copies of it may be at earlier stages.
fn stage(response: LastResponse) -> u8 {
    match response {
        LastResponse::AnswerInTransit(_) => 2,
        LastResponse::Working(_) => 1,
        _ => 0,
    }
}
