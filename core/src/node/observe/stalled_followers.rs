//! Detects followers that keep replying to the leader but write nothing, as with a hung disk.
//!
//! The protocol's own measure (`Raft::stalled_for`) is not enough for an alarm. It assumes that a
//! follower replies until one maximum election timeout after its last reply, so with long timeouts
//! a stopped node would seem to stall. Here, only the time during which replies arrive counts.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::disk::DiskEvent;
use crate::Time;
use crate::raft::{NodeId, Raft};

/// A lagging follower is reported once it has kept replying for this long without acknowledging a
/// new entry.
const STALLED: Duration = Duration::from_secs(3);

/// A follower is silent if it has not replied for this long, plus two heartbeat intervals.
const SILENT: Duration = Duration::from_secs(1);

/// What a leader has observed of its followers' stalls.
#[derive(Default)]
pub(super) struct StalledFollowers(BTreeMap<NodeId, Follower>);

#[derive(Default)]
struct Follower {
    /// When the follower was last found to be silent. A stall before that time does not count.
    silent_until: Time,
    report: Report,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Report {
    #[default]
    Nothing,
    Stalled,
    /// The follower stalled and then fell silent. It no longer counts as stalled, but its recovery
    /// is still logged.
    Silent,
}

impl StalledFollowers {
    /// Checks the follower `id` of this leader. Returns an event if it has just stalled or
    /// recovered.
    pub(super) fn check(&mut self, raft: &Raft, id: NodeId, now: Time) -> Option<DiskEvent> {
        let heard = raft.follower(id)?.heard;
        let follower = self.0.entry(id).or_default();
        if now.since(heard) > SILENT + raft.settings().heartbeat.saturating_mul(2) {
            follower.silent_until = now;
            if follower.report == Report::Stalled {
                follower.report = Report::Silent;
            }
            return None;
        }
        let replying_for = heard.since(follower.silent_until);
        if raft.stalled_for(id, heard).min(replying_for) >= STALLED {
            let before = std::mem::replace(&mut follower.report, Report::Stalled);
            (before != Report::Stalled).then_some(DiskEvent::FollowerStalls(id))
        } else if follower.report != Report::Nothing && raft.keeps_up(id, now) {
            follower.report = Report::Nothing;
            Some(DiskEvent::FollowerRecovered(id))
        } else {
            None
        }
    }

    /// Forgets the nodes that are no longer members.
    pub(super) fn retain_members(&mut self, raft: &Raft) {
        self.0.retain(|&id, _| raft.members().contains(id));
    }

    /// Forgets all followers, because this node does not lead.
    pub(super) fn clear(&mut self) {
        if !self.0.is_empty() {
            self.0.clear();
        }
    }

    /// The followers that have stalled, still reply, and have not caught up since.
    pub(super) fn ids(&self) -> BTreeSet<NodeId> {
        let followers = self.0.iter();
        let stalled = followers.filter(|(_, follower)| follower.report == Report::Stalled);
        stalled.map(|(&id, _)| id).collect()
    }
}
