//! The cluster to which a client belongs. A plain value.
//!
//! The first reply with an identity and a leader binds the client. From then on, other clusters
//! refuse its requests. It moves to one of them only if that has a leader and answers at a listed
//! address, while its own is [absent](Absence). That is the case after a restore.
//!
//! A node without an identity may be joining the client's cluster. So it counts as another cluster
//! only if it leads or serves a read, or if the leader that it names refuses the client too.

use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Time};

use super::absence::{Absence, Probe};
use super::servers::Servers;
use crate::codec::cluster_tag::ClusterTag;
use crate::codec::{Outcome, Refused};

pub(super) struct Binding {
    tag: ClusterTag,
    /// The cluster that the client has left. Its remaining nodes may still name a leader.
    former: Option<ClusterTag>,
    /// The timeout of the client's calls.
    timeout: Duration,
    /// The check of the client's cluster. It begins when a listed address names a foreign leader.
    absence: Option<Absence>,
    /// The address at which the client's cluster has proved last that it has a leader.
    proved_at: Option<SocketAddr>,
    /// The leader that another identity has named last. Its followers before release 0.3.3 return
    /// the client's tag, so a reply that names it shows no leader of the client's cluster.
    other_leader: Option<(NodeId, SocketAddr)>,
}

/// A reply, with the node, the address and the cluster from which it came.
pub(super) struct TaggedReply<'a> {
    pub(super) from: NodeId,
    pub(super) address: SocketAddr,
    pub(super) tag: ClusterTag,
    pub(super) outcome: &'a Outcome,
}

/// The cluster from which a reply came.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Own,
    /// The client had no cluster, and now belongs to that of the reply.
    First,
    /// The client has left its cluster for that of the reply.
    Successor,
    Other,
}

/// What a reply shows about the leader of its cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    NoLeader,
    /// The node names another node as the leader, or is busy. The leader may have ended.
    LeaderNamed,
    /// The node leads, or has served a request.
    LeaderProved,
}

impl Binding {
    pub(super) fn new(timeout: Duration) -> Binding {
        Binding {
            tag: ClusterTag::UNKNOWN,
            former: None,
            timeout,
            absence: None,
            proved_at: None,
            other_leader: None,
        }
    }

    pub(super) fn tag(&self) -> ClusterTag {
        self.tag
    }

    /// When the client must ask all known addresses for the leader of its cluster.
    pub(super) fn next_round(&self) -> Time {
        (self.absence.as_ref()).map_or(Time::NEVER, Absence::next_round)
    }

    /// Begins a round of queries if one is due. Returns the probes to send with it.
    pub(super) fn begin_round(&mut self, now: Time) -> Option<Vec<(SocketAddr, Probe)>> {
        self.absence.as_mut()?.begin_round(now)
    }

    /// A part of a long answer has no tag, and other replies may wait behind it. It counts for the
    /// client's cluster, because other clusters only send short refusals.
    pub(super) fn on_part_of_answer(&mut self) {
        self.absence = None;
    }

    /// Other clusters acknowledge a long request too. So an ack counts only from the address at
    /// which the client's cluster has proved a leader.
    pub(super) fn on_ack(&mut self, address: SocketAddr) {
        self.absence.take_if(|_| self.proved_at == Some(address));
    }

    pub(super) fn on_reply(
        &mut self,
        now: Time,
        reply: &TaggedReply<'_>,
        servers: &Servers,
    ) -> Origin {
        let (evidence, is_unbound) = (reply.evidence(), self.tag == ClusterTag::UNKNOWN);
        self.proved_at.take_if(|at| *at == reply.address);
        // A node without a leader may be left from a former cluster, so it binds no client.
        if reply.tag == self.tag || is_unbound && evidence == Evidence::NoLeader {
            self.on_own_reply(now, reply);
            Origin::Own
        } else if is_unbound
            && (evidence == Evidence::LeaderProved || self.former != Some(reply.tag))
        {
            self.bind(reply.tag);
            Origin::First
        } else if !is_unbound && self.is_successor(now, reply, servers) {
            self.former = Some(self.tag);
            self.bind(reply.tag);
            Origin::Successor
        } else {
            Origin::Other
        }
    }

    fn bind(&mut self, tag: ClusterTag) {
        (self.tag, self.absence) = (tag, None);
        (self.proved_at, self.other_leader) = (None, None);
    }

    fn on_own_reply(&mut self, now: Time, reply: &TaggedReply<'_>) {
        let named = named_leader(reply.outcome);
        match (reply.evidence(), &mut self.absence) {
            (Evidence::LeaderProved, _) => {
                (self.absence, self.proved_at) = (None, Some(reply.address))
            }
            (Evidence::LeaderNamed, Some(absence))
                if named.is_none() || named != self.other_leader =>
            {
                absence.on_named_leader(now);
                // A busy node may be the leader itself.
                let leader = (*reply.outcome == Outcome::Busy).then_some(reply.address);
                let tag = self.tag;
                absence.add_probe(reply.address, Probe { tag, leader });
            }
            _ => {}
        }
    }

    /// Records a reply with another tag, and returns whether the client moves to its cluster.
    fn is_successor(&mut self, now: Time, reply: &TaggedReply<'_>, servers: &Servers) -> bool {
        let (address, tag, named) = (reply.address, reply.tag, named_leader(reply.outcome));
        let names_leader = matches!(reply.outcome, Outcome::NotLeader { leader: Some(_) });
        if names_leader {
            self.other_leader = named.filter(|_| tag != ClusterTag::UNKNOWN);
        }
        if names_leader && self.absence.is_none() && servers.is_listed(address) {
            self.absence = Some(Absence::new(now, self.timeout));
        }
        let Some(absence) = &mut self.absence else {
            return false;
        };
        if reply.evidence() == Evidence::LeaderProved {
            absence.foreign_addresses.insert(address);
        }
        if !names_leader || !servers.is_still_listed(address, absence.begun) {
            return false;
        }
        absence.on_other_cluster(now);
        if tag == ClusterTag::UNKNOWN && !absence.foreign_addresses.contains(&address) {
            let leader = named.and_then(|(_, at)| servers.reachable(at, Some(address)));
            // Another cluster may have taken the address of the client's former leader.
            let is_foreign =
                |at| absence.foreign_addresses.contains(&at) && servers.is_unproven(at);
            if !leader.is_some_and(is_foreign) {
                absence.add_probe(address, Probe { tag, leader });
                return false;
            }
        }
        let since = absence.absent_since(now);
        since.is_some_and(|since| servers.is_still_listed(address, since))
    }
}

impl TaggedReply<'_> {
    fn evidence(&self) -> Evidence {
        match *self.outcome {
            Outcome::NotLeader { leader: None } | Outcome::Refused(Refused::Removed) => {
                Evidence::NoLeader
            }
            Outcome::NotLeader {
                leader: Some((id, _)),
            } if id != self.from => Evidence::LeaderNamed,
            Outcome::Busy => Evidence::LeaderNamed,
            _ => Evidence::LeaderProved,
        }
    }
}

/// The leader to which this outcome refers the client, if it has an address.
pub(super) fn named_leader(outcome: &Outcome) -> Option<(NodeId, SocketAddr)> {
    match *outcome {
        Outcome::NotLeader { leader } => leader.and_then(|(id, at)| Some((id, at?))),
        _ => None,
    }
}
