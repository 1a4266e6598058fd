//! Remembers (*holds*) each client's latest request for a short time, so that the node can notify
//! the client as soon as the leader changes. The command is not stored, because the client resends
//! it to the new leader. Only the receiver thread uses this state, which does no I/O.
//!
//! A node that is asked for the leader also answers immediately, to show that it is alive. The
//! receiver thread checks for a new leader on each pass of its loop, so the notification needs no
//! extra thread or timer.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::{NodeId, Time};

use crate::locked_state::reply_addresses::Origin;
use crate::locked_state::requests::RequestId;

/// The maximum number of clients to notify of a leader change. Others find the leader by retrying.
const MAX_HELD: usize = 8192;

/// How long a request is remembered. A client that is still waiting will have retried by then.
const HOLD: Duration = Duration::from_secs(2);

/// The latest request of each client.
#[derive(Default)]
pub(super) struct HeldRequests {
    by_client: BTreeMap<u64, Held>,
    /// The leader when `take_notices` last scanned the requests.
    scanned_leader: Option<NodeId>,
    /// Makes `take_notices` scan the requests even if the leader is still `scanned_leader`. Set
    /// when a client was told something else about the leader, and so may need a correction.
    needs_scan: bool,
    /// When to remove the requests that have expired.
    sweep_at: Time,
}

struct Held {
    xid: u64,
    from: Origin,
    until: Time,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// This node accepted the request as the leader, and may already have replied.
    Accepted,
    /// This node refused the request. Holds the node that the client now believes to be the leader,
    /// if any.
    Refused(Option<NodeId>),
}

/// A client to notify of the leader.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Notice {
    pub(super) id: RequestId,
    pub(super) to: Origin,
    pub(super) is_refused: bool,
}

impl HeldRequests {
    pub(super) fn is_empty(&self) -> bool {
        self.by_client.is_empty()
    }

    /// Remembers a request, replacing the same client's previous one.
    pub(super) fn add(&mut self, now: Time, (client, xid): RequestId, from: Origin) {
        if self.by_client.len() < MAX_HELD || self.by_client.contains_key(&client) {
            let held = Held {
                xid,
                from,
                until: now + HOLD,
                state: State::Accepted,
            };
            self.by_client.insert(client, held);
        }
    }

    /// Records that a request was refused, and which leader the client will assume from that reply.
    pub(super) fn refuse(&mut self, (client, xid): RequestId, leader: Option<NodeId>) {
        if let Some(held) = self.by_client.get_mut(&client)
            && held.xid == xid
        {
            held.state = State::Refused(leader);
            self.needs_scan |= leader != self.scanned_leader;
        }
    }

    /// Removes and returns the clients to notify of a leader change:
    ///
    /// - If `leader` is known, all clients that do not already believe that it leads.
    /// - If `leader` is `None`, only the clients that still believe that this node (`me`) leads.
    ///   The others are notified once a leader is known.
    pub(super) fn take_notices(
        &mut self,
        now: Time,
        me: NodeId,
        leader: Option<NodeId>,
    ) -> Vec<Notice> {
        let mut notices = Vec::new();
        if leader == self.scanned_leader && !self.needs_scan && now < self.sweep_at {
            return notices;
        }
        (self.scanned_leader, self.needs_scan, self.sweep_at) = (leader, false, now + HOLD);
        self.by_client.retain(|&client, held| {
            let assumed = match held.state {
                State::Accepted => Some(me),
                State::Refused(assumed) => assumed,
            };
            if held.until <= now || assumed == leader {
                return now < held.until;
            }
            if leader.is_none() && assumed != Some(me) {
                // Forget which leader the client assumes, so that it is notified even if the same
                // node is elected again.
                held.state = State::Refused(None);
                return true;
            }
            notices.push(Notice {
                id: (client, held.xid),
                to: held.from,
                is_refused: held.state != State::Accepted,
            });
            false
        });
        notices
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);

    fn hold(held: &mut HeldRequests, now: Time, client: u64, leader: Option<NodeId>) {
        let (sender, own) = (([127, 0, 0, 1], 1).into(), None);
        held.add(now, (client, 1), Origin { sender, own });
        held.refuse((client, 1), leader);
    }

    #[test]
    fn requests_are_held_up_to_a_count_and_a_time() {
        let (mut held, start) = (HeldRequests::default(), Time::ZERO);
        for client in 0..2 * MAX_HELD as u64 {
            hold(&mut held, start, client, None);
        }
        assert_eq!(held.take_notices(start, ME, None), []);
        assert_eq!(held.by_client.len(), MAX_HELD);
        // One client repeats its request.
        hold(&mut held, start + HOLD / 2, 7, None);
        assert_eq!(held.take_notices(start + HOLD, ME, None), []);
        assert_eq!(held.by_client.len(), 1);
        assert_eq!(held.take_notices(start + HOLD, ME, Some(ME)).len(), 1);
        assert!(held.is_empty());
    }

    #[test]
    fn a_leader_that_is_elected_again_is_reported() {
        let (mut held, now, two) = (HeldRequests::default(), Time::ZERO, Some(NodeId(2)));
        hold(&mut held, now, 7, two);
        let notices = [two, None, two, None].map(|leader| held.take_notices(now, ME, leader).len());
        assert_eq!(notices, [0, 0, 1, 0]);
    }

    /// Another thread may win the election between the refusal and the comparison.
    #[test]
    fn a_refusal_that_is_outdated_already_is_corrected() {
        let (mut held, now) = (HeldRequests::default(), Time::ZERO);
        assert_eq!(held.take_notices(now, ME, Some(ME)), []);
        hold(&mut held, now, 7, None);
        assert_eq!(held.take_notices(now, ME, Some(ME)).len(), 1);
    }
}
