//! The cluster to which a client belongs. A plain value.
//!
//! The first reply with an identity and a leader binds the client. From then on, other clusters
//! refuse its requests. It moves to one of them only if that has a leader and answers at a listed
//! address, while its own shows no leader for [`ABSENCE`]. That is the case after a restore.

use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Time};

use crate::codec::cluster_tag::ClusterTag;
use crate::codec::{Outcome, Refused};

/// Longer than a usual election, and than a search of all nodes.
const ABSENCE: Duration = Duration::from_millis(500);

pub(super) struct Binding {
    tag: ClusterTag,
    /// Since when only other clusters have shown a leader.
    absent_since: Option<Time>,
    /// The leader that another identity has named last. Its followers before release 0.3.3 return
    /// the client's tag, so a reply that names it shows no leader of the client's cluster.
    other_leader: Option<(NodeId, SocketAddr)>,
}

/// The cluster from which a reply came.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Own,
    /// The client had none, and now belongs to this one.
    First,
    /// The client has left its cluster for this one.
    Successor,
    Other,
}

impl Binding {
    pub(super) fn new(tag: ClusterTag) -> Binding {
        Binding {
            tag,
            absent_since: None,
            other_leader: None,
        }
    }

    pub(super) fn tag(&self) -> ClusterTag {
        self.tag
    }

    /// Records a reply. `is_listed` tells whether its source was listed after the given time.
    pub(super) fn on_reply(
        &mut self,
        now: Time,
        tag: ClusterTag,
        outcome: &Outcome,
        is_listed: impl FnOnce(Time) -> bool,
    ) -> Origin {
        let named = named_leader(outcome);
        let lacks_leader = match outcome {
            Outcome::NotLeader { leader: None } | Outcome::Refused(Refused::Removed) => true,
            _ => named.is_some() && named == self.other_leader,
        };
        // A node without a leader may be the rest of a former cluster.
        if tag == self.tag || self.tag == ClusterTag::UNKNOWN && lacks_leader {
            self.absent_since.take_if(|_| !lacks_leader);
            return Origin::Own;
        }
        if self.tag == ClusterTag::UNKNOWN {
            *self = Binding::new(tag);
            return Origin::First;
        }
        if matches!(outcome, Outcome::NotLeader { leader: Some(_) }) {
            self.other_leader = named.filter(|_| tag != ClusterTag::UNKNOWN);
            let since = *self.absent_since.get_or_insert(now);
            if now >= since + ABSENCE && is_listed(since) {
                *self = Binding::new(tag);
                return Origin::Successor;
            }
        }
        Origin::Other
    }
}

/// The leader to which this outcome refers the client, if it has an address.
pub(super) fn named_leader(outcome: &Outcome) -> Option<(NodeId, SocketAddr)> {
    match *outcome {
        Outcome::NotLeader { leader } => leader.and_then(|(id, at)| Some((id, at?))),
        _ => None,
    }
}
