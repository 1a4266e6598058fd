//! Whether a member writes, as far as its leader can tell. One rule judges the followers and the
//! leader itself.
//!
//! A node with a hung disk still sends and answers heartbeats. A member *stalls* while it confirms
//! nothing new, although it replies and another voter has confirmed an entry that it lacks. So a
//! member that catches up does not stall, and neither does one whose disk is as slow as all others.

use std::collections::BTreeMap;
use std::time::Duration;

use super::progress::Stall;
use crate::Time;
use crate::raft::{GaveUp, LeaderState, NodeId, ProgressState, Raft};

/// A follower may stall for this many of the longest election timeouts. That is longer than the
/// slowest write with which an election still ends, so a slow follower costs no leader its term.
const FOLLOWER_TIMEOUTS: u32 = 10;

/// The slowest disk and the slowest link that count as working, in bytes per millisecond.
const DISK_RATE: u64 = 10_000;
const LINK_RATE: u64 = 100;

impl Raft {
    /// Records which members stall. The leader calls it before each round of heartbeats.
    pub(super) fn record_stalls(&mut self, now: Time) {
        let Some(leading) = self.role.leading() else {
            return;
        };
        let voters = self.members().voters();
        let ahead = voters.map(|id| self.confirmed_by(id)).max().unwrap_or(0);
        let stall = |id: NodeId| {
            let confirmed = self.progress_of(id);
            let known = leading.stalls.get(&id).copied();
            let new = || Stall {
                confirmed,
                since: now,
                others_needed: self.age_of(leading, ahead, now),
            };
            let known = known.filter(|known| known.confirmed == confirmed);
            (id, known.unwrap_or_else(new))
        };
        let is_behind = |&id: &NodeId| {
            self.confirmed_by(id) < ahead
                && !self.age_of(leading, ahead, now).is_zero()
                && self.replies(id, now)
        };
        let all = leading.followers.keys().copied().chain([self.id()]);
        let stalls: BTreeMap<NodeId, Stall> = all.filter(is_behind).map(stall).collect();
        if let Some(leading) = self.role.leading_mut() {
            leading.stalls = stalls;
        }
    }

    /// How long a member has stalled, as of the latest round of heartbeats.
    pub(crate) fn stalled_for(&self, id: NodeId, now: Time) -> Duration {
        let stall = self.role.leading().and_then(|it| it.stalls.get(&id));
        stall.map_or(Duration::ZERO, |stall| now.since(stall.since))
    }

    /// Why this leader gives way because members do not write. It stays if another leader could do
    /// no better, because an election would only interrupt the transfers that are in progress.
    pub(super) fn reason_to_give_way(&self, now: Time) -> Option<GaveUp> {
        let leading = self.role.leading().filter(|it| !it.stalls.is_empty())?;
        let (me, members) = (self.id(), self.members());
        let writes = |&id: &NodeId| self.stalled_for(id, now) < self.stall_limit(leading, id);
        // Silent voters may write, and another leader may reach them.
        let writers = || members.voters().filter(writes);
        if writers().count() < members.majority() {
            return None;
        }
        if !writes(&me) {
            return Some(GaveUp::StuckDisk);
        }
        let reached = || writers().filter(|&id| self.replies(id, now));
        let lacks_quorum = self.settings.check_quorum && reached().count() < members.majority();
        (lacks_quorum && reached().any(|id| id != me)).then_some(GaveUp::NoQuorum)
    }

    /// How long a member may stall before it counts as one that does not write.
    fn stall_limit(&self, leading: &LeaderState, id: NodeId) -> Duration {
        let Some(follower) = leading.followers.get(&id) else {
            // Equal disks finish their writes at different moments.
            let stall = leading.stalls.get(&id);
            let others_needed = stall.map_or(Duration::ZERO, |stall| stall.others_needed);
            let bytes = self.bytes_being_written() + self.durability.snapshot_being_written();
            let transfer = Duration::from_millis(bytes / DISK_RATE);
            return self
                .settings
                .patience()
                .saturating_add(others_needed + transfer);
        };
        let millis = match &follower.sending {
            ProgressState::Snapshot { acked, sent, .. } => {
                acked / DISK_RATE + sent.unwrap_or(0).saturating_sub(*acked) / LINK_RATE
            }
            _ => self.log.bytes_between(follower.matched, follower.next - 1) as u64 / LINK_RATE,
        };
        let timeout = self.settings.election_timeout_max;
        let limit = timeout.saturating_mul(FOLLOWER_TIMEOUTS);
        limit.saturating_add(Duration::from_millis(millis))
    }

    /// Two numbers, of which one changes whenever a member confirms anything: an index, and the
    /// bytes of a snapshot or the number of a write.
    fn progress_of(&self, id: NodeId) -> (u64, u64) {
        let other = match self.follower(id).map(|follower| &follower.sending) {
            Some(ProgressState::Snapshot { acked, .. }) => *acked,
            Some(_) => 0,
            None => self.durable_write().0,
        };
        (self.confirmed_by(id), other)
    }

    /// Whether a member is this leader, or has replied within the longest election timeout.
    pub(in crate::raft) fn replies(&self, id: NodeId, now: Time) -> bool {
        let timeout = self.lengthened(self.settings.election_timeout_max);
        self.follower(id).is_none_or(|it| now < it.heard + timeout)
    }

    /// How long ago the entry at `index` was appended. The time between two leaders does not count.
    fn age_of(&self, leading: &LeaderState, index: u64, now: Time) -> Duration {
        let time = self.log.get(index).map(|entry| entry.time);
        let time = time.or(self.snapshot().map(|snapshot| snapshot.time));
        let time = time.unwrap_or(Time::ZERO);
        leading.log_time_at(now).since(time)
    }
}
