//! Decides which cluster a new client uses, if it has several servers. It does no I/O.
//!
//! The client asks all its servers for their cluster's tag:
//!
//! | the answers | result |
//! |---|---|
//! | a majority of the servers has one tag | that cluster, at once |
//! | one cluster answers, and all other ports are closed | that cluster, at once |
//! | one cluster answers, and the other servers stay silent | that cluster, after [`WAIT`] |
//! | several clusters answer, and none has a majority | an error |
//!
//! A node without an identity may be about to join any cluster, so it competes with none. Such
//! nodes win only with a majority, or if no other node answers, as in a cluster in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Time};

use crate::client::cluster::servers::Servers;
use crate::client::error::ClientError;
use crate::codec::cluster_tag::ClusterTag;
use crate::fragment::Source;

/// How long the client waits for silent servers after the first answer. A short request waits a
/// quarter of its time instead.
const WAIT: Duration = Duration::from_millis(300);

/// How often a silent server is asked during that wait, in case a datagram is lost.
const ROUNDS: u32 = 3;

pub(crate) struct ClusterPoll {
    begun: Time,
    wait: Duration,
    /// The nodes that have answered for each cluster, with an address of each.
    votes: BTreeMap<ClusterTag, BTreeMap<NodeId, SocketAddr>>,
    answered: BTreeSet<SocketAddr>,
    /// The addresses that need no question until the next round.
    asked: BTreeSet<SocketAddr>,
    closed: BTreeSet<SocketAddr>,
    /// The end of the wait. It is `Time::NEVER` until the first answer.
    end: Time,
    next_round: Time,
}

impl ClusterPoll {
    /// Begins the poll for a request that must end at `until`.
    pub(crate) fn new(now: Time, until: Time) -> ClusterPoll {
        ClusterPoll {
            begun: now,
            wait: WAIT.min(until.since(now) / 4),
            votes: BTreeMap::new(),
            answered: BTreeSet::new(),
            asked: BTreeSet::new(),
            closed: BTreeSet::new(),
            end: Time::NEVER,
            next_round: now,
        }
    }

    /// When to call [`take_round`](ClusterPoll::take_round) and [`result`](ClusterPoll::result).
    pub(crate) fn due(&self) -> Time {
        self.next_round.min(self.end)
    }

    /// The addresses to ask now: the silent ones if a round is due, and otherwise those that a
    /// lookup has just found. The rounds become less frequent, because the servers may be
    /// overloaded. If the exchange `retries` its request, they pause until a server answers.
    pub(crate) fn take_round(
        &mut self,
        now: Time,
        servers: &Servers,
        retries: bool,
    ) -> Vec<SocketAddr> {
        if now >= self.next_round {
            let elapsed = now.since(self.begun);
            self.next_round = match (self.votes.is_empty(), retries) {
                (true, true) => Time::NEVER,
                (true, false) => now + WAIT.max(elapsed / 2),
                (false, _) => now + (self.wait / ROUNDS).max(elapsed),
            };
            // A node may have started since its port was closed.
            self.closed.clear();
            self.asked.clone_from(&self.answered);
        }
        let unasked = servers.configured_ips().filter(|at| self.asked.insert(*at));
        unasked.collect()
    }

    pub(crate) fn on_answer(&mut self, now: Time, (node, address): Source, tag: ClusterTag) {
        if self.votes.is_empty() {
            (self.end, self.next_round) = (now + self.wait, now + self.wait / ROUNDS);
        }
        self.votes.entry(tag).or_default().insert(node, address);
        self.answered.insert(address);
    }

    pub(crate) fn has_answer(&self) -> bool {
        !self.votes.is_empty()
    }

    pub(crate) fn on_closed(&mut self, address: SocketAddr) {
        self.closed.insert(address);
    }

    /// The chosen cluster, or `None` while further answers could change the choice.
    pub(crate) fn result(
        &self,
        now: Time,
        servers: &Servers,
    ) -> Option<Result<ClusterTag, ClientError>> {
        let has_majority = |nodes: &BTreeMap<_, _>| 2 * nodes.len() > servers.configured_count();
        if let Some((tag, _)) = self.votes.iter().rfind(|(_, nodes)| has_majority(nodes)) {
            return Some(Ok(*tag));
        }
        let is_done = |at| self.answered.contains(&at) || self.closed.contains(&at);
        let is_complete = servers.has_all_addresses() && servers.configured_ips().all(is_done);
        if self.votes.is_empty() || (now < self.end && !is_complete) {
            return None;
        }
        let identified = (self.votes.iter()).filter(|(tag, _)| **tag != ClusterTag::UNKNOWN);
        Some(match Vec::from_iter(identified)[..] {
            [] => Ok(ClusterTag::UNKNOWN),
            [(tag, _)] => Ok(*tag),
            ref several => {
                let addresses = |nodes: &BTreeMap<_, _>| Vec::from_iter(nodes.values().copied());
                let mut clusters = Vec::from_iter(several.iter().map(|(_, it)| addresses(it)));
                clusters.sort();
                Err(ClientError::SeveralClusters { clusters })
            }
        })
    }
}
