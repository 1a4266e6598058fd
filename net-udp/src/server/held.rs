//! The requests whose clients want to know when the leader changes. A plain value, which only the
//! receiver uses. It stores no command: the client sends that to the new leader.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::{NodeId, Time};

use crate::locked_state::reply_addresses::Origin;
use crate::locked_state::requests::RequestId;

/// The maximum number of held requests. Further clients find the leader when they repeat theirs.
const MAX_HELD: usize = 8192;

/// How long a request is held. A client that still waits has repeated it by then.
const HOLD: Duration = Duration::from_secs(2);

/// The latest request of each client.
#[derive(Default)]
pub(super) struct HeldRequests {
    by_client: BTreeMap<u64, Held>,
    /// The leader with which the requests were compared.
    compared: Option<NodeId>,
    /// Whether a client got the name of another leader since then.
    has_others: bool,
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
    /// This node has accepted the request as the leader. It may have replied.
    Accepted,
    /// It has refused the request, and the client assumes this leader.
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

    /// Holds a request in place of the client's earlier one.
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

    /// Records that a request was refused, and which node leads according to that answer.
    pub(super) fn refuse(&mut self, (client, xid): RequestId, leader: Option<NodeId>) {
        if let Some(held) = self.by_client.get_mut(&client)
            && held.xid == xid
        {
            held.state = State::Refused(leader);
            self.has_others |= leader != self.compared;
        }
    }

    /// The clients that assume another leader than this one. That there is none concerns only
    /// those that wait for this node, `me`. Each client gets one notice.
    pub(super) fn take_notices(
        &mut self,
        now: Time,
        me: NodeId,
        leader: Option<NodeId>,
    ) -> Vec<Notice> {
        let mut notices = Vec::new();
        if leader == self.compared && !self.has_others && now < self.sweep_at {
            return notices;
        }
        (self.compared, self.has_others, self.sweep_at) = (leader, false, now + HOLD);
        self.by_client.retain(|&client, held| {
            let assumed = match held.state {
                State::Accepted => Some(me),
                State::Refused(assumed) => assumed,
            };
            if held.until <= now || assumed == leader {
                return now < held.until;
            }
            if leader.is_none() && assumed != Some(me) {
                // The same node may lead again.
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
