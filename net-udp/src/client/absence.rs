//! Establishes that the client's cluster shows no leader. A plain value.
//!
//! Silence proves nothing unless the client asks: its request may be for one node, or it may be
//! idle. So while another cluster is a candidate, the client queries all known addresses in rounds,
//! whatever its request is. The cluster is absent after [`ABSENCE`], if no leader has answered the
//! latest [`ROUNDS`] rounds, and no pause lay between them. A very short call has no room for all
//! of them, so the others may then precede a pause.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use biglock::Time;

use crate::codec::cluster_tag::ClusterTag;

/// Longer than a usual election.
const ABSENCE: Duration = Duration::from_millis(500);

const ROUNDS: u32 = 5;

/// The rounds that must follow a pause in any case. The answers to the first precede the second.
const FEWEST_ROUNDS: u32 = 2;

/// A call has room for one round in each such time. Some systems have no finer timers.
const ROOM_FOR_ROUND: Duration = Duration::from_millis(16);

/// A round that is later than this follows a pause.
const PAUSE: Duration = Duration::from_millis(100);

/// For this long, it is enough that a node names a leader. It does so for an election timeout
/// after the end of that leader, and that timeout may be very long.
const NAMED_LEADER: Duration = Duration::from_secs(5);

/// A node has named a leader. It can prove that by serving a read.
#[derive(Clone, Copy)]
pub(super) struct Doubt {
    /// The tag that the node admits.
    pub(super) tag: ClusterTag,
    /// Where that leader may be, if the queries of a round cannot show it.
    pub(super) leader: Option<SocketAddr>,
}

pub(super) struct Absence {
    pub(super) begun: Time,
    /// Since when no node of the cluster has named a leader.
    since: Time,
    /// The time between two rounds, and when the next one is due.
    interval: Duration,
    due: Time,
    /// The rounds since the beginning or a named leader, and how many of them outlast a pause.
    unanswered: u32,
    lasting: u32,
    /// The rounds that remain unless a candidate answers again.
    remaining: u32,
    /// The time that all rounds have covered.
    asked: Duration,
    doubts: BTreeMap<SocketAddr, Doubt>,
    /// The addresses at which another cluster has proved that it has a leader.
    pub(super) strangers: BTreeSet<SocketAddr>,
}

impl Absence {
    /// The rounds after a pause must fit into one call with this timeout.
    pub(super) fn new(now: Time, timeout: Duration) -> Absence {
        let time = ABSENCE.min(timeout / 2);
        let rounds = (time.div_duration_f32(ROOM_FOR_ROUND) as u32).clamp(FEWEST_ROUNDS, ROUNDS);
        let interval = time / rounds;
        Absence {
            begun: now,
            since: now,
            interval,
            // Usually the client's cluster answers its request before that.
            due: now + interval,
            unanswered: 0,
            lasting: ROUNDS - rounds,
            remaining: 0,
            asked: Duration::ZERO,
            doubts: BTreeMap::new(),
            strangers: BTreeSet::new(),
        }
    }

    /// A listed address has named the leader of another cluster.
    pub(super) fn on_candidate(&mut self, now: Time) {
        self.notice_pause(now);
        self.remaining = ROUNDS;
    }

    /// A node of the client's cluster has named another one as the leader.
    pub(super) fn on_named_leader(&mut self, now: Time) {
        if self.asked < NAMED_LEADER {
            (self.since, self.unanswered) = (now, 0);
        }
    }

    /// The next round clears this up.
    pub(super) fn doubt(&mut self, address: SocketAddr, doubt: Doubt) {
        self.doubts.insert(address, doubt);
    }

    pub(super) fn next_round(&self) -> Time {
        if self.remaining > 0 {
            self.due
        } else {
            Time::NEVER
        }
    }

    /// Begins a round if one is due, and returns its doubts.
    pub(super) fn begin_round(&mut self, now: Time) -> Option<Vec<(SocketAddr, Doubt)>> {
        self.notice_pause(now);
        if now < self.next_round() {
            return None;
        }
        (self.unanswered, self.remaining) = (self.unanswered + 1, self.remaining - 1);
        (self.due, self.asked) = (now + self.interval, self.asked + self.interval);
        Some(std::mem::take(&mut self.doubts).into_iter().collect())
    }

    /// If the cluster counts as absent, since when it has shown no leader.
    pub(super) fn certain_since(&self, now: Time) -> Option<Time> {
        (self.unanswered >= ROUNDS && now >= self.since + ABSENCE).then_some(self.since)
    }

    fn notice_pause(&mut self, now: Time) {
        if now > self.due + PAUSE {
            (self.unanswered, self.due) = (self.unanswered.min(self.lasting), now + self.interval);
        }
    }
}
