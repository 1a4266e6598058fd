//! Limits how many leaders one leadership transfer may depose. It is a sans-I/O state machine.
//!
//! A leader answers the request with `Busy`, and tells the target to campaign. If the target cannot
//! win, that leader still loses its term, and a retry would do the same to the next leader. Each
//! node limits its own attempts, but only the client sees those of different nodes.
//!
//! Replies contain no term, so the client infers the terms from the order of the replies. It misses
//! a term if all of that leader's `Busy` replies are lost. It counts one too many if a leader is
//! busy for another reason, such as another transfer.
//!
//! A request to campaign can reach the target late. So once any leader may have accepted the
//! transfer, a later refusal ends the request with an error that says that it may have run.
//!
//! A late datagram can also add an attempt.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use biglock::NodeId;

use crate::codec::{AnyAsk, MAX_TRANSFER_TERMS, Outcome, Refused};
use crate::fragment::Source;

/// What the replies have shown about one leadership transfer.
pub(crate) struct LeadershipTransfer {
    target: NodeId,
    /// The number of terms whose leader has answered the request with `Busy`.
    terms: usize,
    /// The leaders of those terms.
    accepted_by: BTreeSet<NodeId>,
    /// The leader that is working on the request.
    active: Option<NodeId>,
    /// The node that got the latest retry, until it replies.
    awaited: Option<NodeId>,
    /// The addresses that have got the request, and have not replied to it.
    unanswered: BTreeSet<SocketAddr>,
}

impl LeadershipTransfer {
    /// Returns `None` for any other kind of request.
    pub(crate) fn of(ask: &AnyAsk) -> Option<LeadershipTransfer> {
        let (AnyAsk::Transfer(target) | AnyAsk::ForceTransfer(target)) = *ask else {
            return None;
        };
        Some(LeadershipTransfer {
            target,
            terms: 0,
            accepted_by: BTreeSet::new(),
            active: None,
            awaited: None,
            unanswered: BTreeSet::new(),
        })
    }

    /// Whether no further leader may get the request.
    pub(crate) fn is_in_last_term(&self) -> bool {
        self.terms >= MAX_TRANSFER_TERMS
    }

    /// Returns whether the request may be sent to `node`. If so, expects that node's reply.
    pub(crate) fn try_send(&mut self, node: NodeId, address: Option<SocketAddr>) -> bool {
        let is_allowed = !self.is_in_last_term() || self.active == Some(node);
        self.awaited = is_allowed.then_some(node);
        // The request changes nothing at the target itself.
        (self.unanswered).extend(address.filter(|_| is_allowed && node != self.target));
        is_allowed
    }

    pub(crate) fn on_closed(&mut self, address: SocketAddr) {
        self.unanswered.remove(&address);
    }

    /// Handles a reply to the request or to a leader query. Returns an outcome if the exchange must
    /// end with it instead. `Undecided` means that the last permitted term is over, and that the
    /// target may or may not win the election.
    pub(crate) fn on_reply(
        &mut self,
        (from, address): Source,
        reply: &Outcome,
        to_query: bool,
    ) -> Option<Outcome> {
        if !to_query {
            self.unanswered.remove(&address);
        }
        // A leader names itself only in a notice of its election, which answers no retry.
        let is_notice =
            matches!(reply, Outcome::NotLeader { leader: Some((id, _)) } if *id == from);
        let is_awaited =
            !to_query && !is_notice && self.awaited.take_if(|node| *node == from).is_some();
        match reply {
            Outcome::Busy if !to_query => self.on_accepted(from, is_awaited),
            Outcome::NotLeader { leader } => self.on_leader(from, leader.map(|(id, _)| id)),
            Outcome::Refused(Refused::Removed) => self.on_leader(from, None),
            Outcome::Refused(_) if !to_query => {
                // A plain refusal would claim that the request has had no effect.
                let may_have_begun = self.terms > 0 || !self.unanswered.is_empty();
                let failed = Outcome::Refused(Refused::NotTransferred(self.target));
                return may_have_begun.then_some(failed);
            }
            _ => return None,
        }
        (self.is_in_last_term() && self.active.is_none()).then_some(Outcome::Undecided)
    }

    fn on_accepted(&mut self, leader: NodeId, is_awaited: bool) {
        // An unexpected `Busy` from a former leader is a late duplicate, not a sign of a new term.
        let is_reelected = is_awaited && self.active != Some(leader);
        if self.accepted_by.insert(leader) || is_reelected {
            self.terms += 1;
            if is_awaited || self.active.is_none() {
                self.active = Some(leader);
            }
        }
    }

    /// The active leader's term is over if it says so, or if another node claims to lead. Followers
    /// do not count, because they may be cut off or behind. Nor does a former leader, whose claim
    /// may date from its old term.
    fn on_leader(&mut self, from: NodeId, leader: Option<NodeId>) {
        let is_successor = leader == Some(from) && !self.accepted_by.contains(&from);
        if leader != self.active && (self.active == Some(from) || is_successor) {
            self.active = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(node: NodeId) -> Source {
        (node, ([192, 0, 2, 1], node.0 as u16).into())
    }

    #[test]
    fn a_refusal_is_plain_only_if_no_leader_can_have_begun_the_transfer() {
        let [first, leader, target] = [1, 2, 3].map(NodeId);
        let refusal = Outcome::Refused(Refused::Risky { why: "".into() });
        for (asked, reply, is_plain) in [
            (first, Some(Outcome::NotLeader { leader: None }), true),
            (target, None, true),
            (first, None, false),
            (leader, Some(Outcome::Busy), false),
        ] {
            let mut transfer = LeadershipTransfer::of(&AnyAsk::Transfer(target)).unwrap();
            transfer.try_send(asked, Some(at(asked).1));
            if let Some(reply) = &reply {
                transfer.on_reply(at(asked), reply, false);
            }
            transfer.try_send(leader, Some(at(leader).1));
            let end = transfer.on_reply(at(leader), &refusal, false);
            assert_eq!(end.is_none(), is_plain, "{asked}: {reply:?}");
        }
    }

    #[test]
    fn a_late_claim_of_the_former_leader_does_not_end_the_transfer() {
        let [former, current, target] = [1, 2, 3].map(NodeId);
        let mut transfer = LeadershipTransfer::of(&AnyAsk::Transfer(target)).unwrap();
        for leader in [former, current] {
            assert!(transfer.try_send(leader, None));
            assert_eq!(transfer.on_reply(at(leader), &Outcome::Busy, false), None);
        }
        let names_former = Outcome::NotLeader {
            leader: Some((former, None)),
        };
        assert_eq!(transfer.on_reply(at(former), &names_former, true), None);
        let confirmed = transfer.on_reply(at(current), &names_former, false);
        assert_eq!(confirmed, Some(Outcome::Undecided));
    }
}
