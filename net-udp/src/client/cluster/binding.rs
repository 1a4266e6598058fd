//! Keeps a client from accidentally using another cluster that has taken over a known address. It
//! does no I/O.
//!
//! Requests and replies carry a *tag*, a short form of the cluster's identity. A new client first
//! [chooses](crate::client::exchange::cluster_poll) among the clusters of its servers. It *binds*
//! to a tag as soon as the chosen cluster shows a leader. From then on, other clusters refuse its
//! requests, for the rest of the client's life.

use std::net::SocketAddr;

use biglock::NodeId;

use crate::codec::cluster_tag::ClusterTag;
use crate::codec::{Outcome, Refused};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Binding {
    tag: ClusterTag,
    /// Whether the chosen cluster has shown a leader. Until then, each request chooses again,
    /// because a node without a leader may be left over from a cluster that was replaced.
    is_settled: bool,
}

/// Which cluster a reply came from, relative to the one that the client uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Own,
    /// The client knew no identity yet, and has now bound to the sender's cluster.
    First,
    Other,
}

impl Binding {
    pub(crate) fn new() -> Binding {
        Binding {
            tag: ClusterTag::UNKNOWN,
            is_settled: false,
        }
    }

    pub(crate) fn tag(&self) -> ClusterTag {
        self.tag
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.is_settled
    }

    /// The tag of the cluster that the client is bound to, if that cluster has an identity.
    pub(crate) fn bound_tag(&self) -> Option<ClusterTag> {
        (self.is_settled && self.tag != ClusterTag::UNKNOWN).then_some(self.tag)
    }

    /// Sets the cluster for the current request of a client that is not settled.
    pub(crate) fn choose(&mut self, tag: ClusterTag) {
        self.tag = tag;
    }

    fn bind(&mut self, tag: ClusterTag) {
        (self.tag, self.is_settled) = (tag, true);
    }

    pub(crate) fn on_reply(&mut self, tag: ClusterTag, outcome: &Outcome) -> Origin {
        let shows_leader = !matches!(
            outcome,
            Outcome::NotLeader { leader: None } | Outcome::Refused(Refused::Removed)
        );
        if tag == self.tag {
            self.is_settled |= shows_leader;
            Origin::Own
        } else if self.tag != ClusterTag::UNKNOWN {
            Origin::Other
        } else if shows_leader {
            self.bind(tag);
            Origin::First
        } else {
            Origin::Own
        }
    }
}

/// Returns the leader's ID and address if `outcome` is a redirect that contains both.
pub(crate) fn named_leader(outcome: &Outcome) -> Option<(NodeId, SocketAddr)> {
    match *outcome {
        Outcome::NotLeader { leader } => leader.and_then(|(id, at)| Some((id, at?))),
        _ => None,
    }
}
