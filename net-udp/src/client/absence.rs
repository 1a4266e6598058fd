//! Establishes that the client's cluster shows no leader. A plain value.
//!
//! Silence proves nothing unless the client asks: its request may be for one node, or it may be
//! idle. So while another cluster answers at a listed address, the client queries all known
//! addresses in *rounds*, whatever its request is.
//!
//! The cluster is *absent* after [`ABSENCE`], if no leader has answered the latest [`ROUNDS`]
//! rounds, and the client was not idle between them. A very short call has no room for all rounds,
//! so the missing ones may then come from earlier calls.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use biglock::Time;

use crate::codec::cluster_tag::ClusterTag;

/// The shortest time without a leader that counts. It is longer than a usual election.
const ABSENCE: Duration = Duration::from_millis(500);

/// The number of unanswered rounds that count. Single datagrams may be lost.
const ROUNDS: u32 = 5;

/// The rounds that must follow a pause in any case. The answers to the first precede the second.
const FEWEST_ROUNDS: u32 = 2;

/// A call has room for one round in each such time. Some systems have no finer timers.
const ROOM_FOR_ROUND: Duration = Duration::from_millis(16);

/// If a round is late by more than this time, the client was idle, which is a *pause*.
const PAUSE: Duration = Duration::from_millis(100);

/// During this time of rounds, a node that merely names a leader keeps the client in its cluster.
/// A node names a lost leader for an election timeout, which may be very long.
const NAMED_LEADER: Duration = Duration::from_secs(5);

/// A check of a node that has named a leader. The next round asks the node for the members, which
/// it can only list if its leader exists.
#[derive(Clone, Copy)]
pub(super) struct Probe {
    /// The tag that the node admits.
    pub(super) tag: ClusterTag,
    /// An address of the leader that gets its own query, because the usual ones may not show it.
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
    kept_after_pause: u32,
    /// The rounds that remain unless the other cluster answers again.
    remaining: u32,
    time_in_rounds: Duration,
    probes: BTreeMap<SocketAddr, Probe>,
    /// The addresses at which another cluster has proved that it has a leader.
    pub(super) foreign_addresses: BTreeSet<SocketAddr>,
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
            kept_after_pause: ROUNDS - rounds,
            remaining: 0,
            time_in_rounds: Duration::ZERO,
            probes: BTreeMap::new(),
            foreign_addresses: BTreeSet::new(),
        }
    }

    /// A listed address has named the leader of another cluster.
    pub(super) fn on_other_cluster(&mut self, now: Time) {
        self.notice_pause(now);
        self.remaining = ROUNDS;
    }

    /// A node of the client's cluster has named another one as the leader.
    pub(super) fn on_named_leader(&mut self, now: Time) {
        if self.time_in_rounds < NAMED_LEADER {
            (self.since, self.unanswered) = (now, 0);
        }
    }

    /// Adds a probe of this address to the next round.
    pub(super) fn add_probe(&mut self, address: SocketAddr, probe: Probe) {
        self.probes.insert(address, probe);
    }

    pub(super) fn next_round(&self) -> Time {
        if self.remaining > 0 {
            self.due
        } else {
            Time::NEVER
        }
    }

    /// Begins a round if one is due, and returns its probes.
    pub(super) fn begin_round(&mut self, now: Time) -> Option<Vec<(SocketAddr, Probe)>> {
        self.notice_pause(now);
        if now < self.next_round() {
            return None;
        }
        (self.unanswered, self.remaining) = (self.unanswered + 1, self.remaining - 1);
        (self.due, self.time_in_rounds) =
            (now + self.interval, self.time_in_rounds + self.interval);
        Some(std::mem::take(&mut self.probes).into_iter().collect())
    }

    /// If the cluster counts as absent, since when it has shown no leader.
    pub(super) fn absent_since(&self, now: Time) -> Option<Time> {
        (self.unanswered >= ROUNDS && now >= self.since + ABSENCE).then_some(self.since)
    }

    fn notice_pause(&mut self, now: Time) {
        if now > self.due + PAUSE {
            (self.unanswered, self.due) = (
                self.unanswered.min(self.kept_after_pause),
                now + self.interval,
            );
        }
    }
}
