//! Limits how far a leader commits ahead of its own disk.
//!
//! A majority can store entries without the leader, but the leader must keep each entry in memory
//! until its own write ends. If its disk is slower than the followers' disks, that backlog would
//! grow without bound. So the leader delays further commits once 32 MiB of committed entries are
//! unwritten. The delayed entries count as unapplied, so the usual backpressure takes over, and the
//! cluster runs at the speed of the leader's disk.
//!
//! Each finished write lets the leader commit further. If a write hangs, the leader steps down
//! (`stalls.rs`), which it always may, because a majority has stored entries without it.
//!
//! The limit applies only to a node that reads its log from disk. Other nodes free their entries at
//! each snapshot, whether or not those entries were written.

use crate::{Progress, Raft, StepContext};

/// The size of the committed but unwritten entries at which a leader stops committing, in bytes.
/// The last of these entries may cross the limit, so that no command is delayed by its own size.
pub(super) const MAX_UNWRITTEN: usize = 32 << 20;

/// How far a leader may commit ahead of its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct CommitDelay {
    /// Whether the latest attempt to advance the commit index was cut short by the limit.
    is_active: bool,
    /// Kept between replies, so that each reply adds up only the entries that it acknowledges.
    counted: Counted,
}

/// The total size of the entries with indexes in `durable + 1..=last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
struct Counted {
    durable: u64,
    last: u64,
    bytes: usize,
}

#[doc(hidden)]
impl Raft {
    /// Overrides how many bytes a leader may commit ahead of its own disk. For model checks and
    /// simulations. Call this after [`read_log_from_disk`](Raft::read_log_from_disk).
    pub fn limit_unwritten_commits_to(&mut self, bytes: usize) {
        if let Some(disk) = &mut self.ext.disk_log {
            disk.max_unwritten = bytes;
        }
    }

    /// Returns the highest index that this leader may commit now, given that a majority has stored
    /// the entries up to `stored`.
    #[cfg_attr(not(debug_assertions), inline)]
    pub(super) fn limit_commit(&mut self, stored: u64) -> u64 {
        let Some(limit) = self.disk_log().map(|disk| disk.max_unwritten) else {
            return stored;
        };
        let is_within = stored <= self.durability.log || self.log.bytes() < limit;
        let allowed = if is_within || self.hands_over(stored) {
            stored
        } else {
            self.count_unwritten(stored, limit)
        };
        if let Some(leading) = self.role.leading_mut() {
            leading.ext.commit_delay.is_active = allowed < stored;
        }
        allowed
    }

    /// Whether this leader is about to give up its leadership: the target of a transfer has the
    /// whole log, or a majority has stored the leader's own removal or demotion.
    ///
    /// These are the remedies for a slow disk, so they and the proposals before them must not wait
    /// for it. The leader accepts no further proposals, so its backlog does not grow. Two limits:
    ///
    /// - Each time such a target fails to take over, the backlog can grow by `max_unapplied`.
    /// - The exemption takes effect with the next reply. If the target wins before that, the target
    ///   commits the delayed entries, which is too late for a leader that is shutting down.
    fn hands_over(&self, stored: u64) -> bool {
        let has_whole_log = |to| self.confirmed_by(to) == self.log.last().index;
        let is_removed = self.members_since() <= stored && !self.members().votes(self.id());
        self.transferring_to().is_some_and(has_whole_log) || is_removed
    }

    /// Adds up the unwritten entries until they reach `limit` bytes or the index `stored`. Returns
    /// the index of the last entry that was counted.
    ///
    /// The count starts again after each write. That costs no more than the next write itself,
    /// which contains all the counted entries.
    fn count_unwritten(&mut self, stored: u64, limit: usize) -> u64 {
        let durable = self.durability.log;
        let Some(leading) = self.role.leading_mut() else {
            return stored;
        };
        let counted = &mut leading.ext.commit_delay.counted;
        if counted.durable != durable {
            (counted.durable, counted.last, counted.bytes) = (durable, durable, 0);
        }
        for (index, entry) in self.log.iter_from(counted.last + 1) {
            if index > stored || counted.bytes >= limit {
                break;
            }
            counted.last = index;
            counted.bytes += entry.size();
        }
        counted.last.min(stored)
    }

    /// Commits the delayed entries that are within the limit, now that a write has ended.
    #[cfg_attr(not(debug_assertions), inline)]
    pub(super) fn resume_commits(&mut self) {
        if let Some(leading) = self.role.leading()
            && leading.ext.commit_delay.is_active
        {
            let (now, random) = (leading.now, 0);
            self.advance_commit(StepContext { now, random });
        }
    }

    /// Whether this leader delays commits although a majority has stored its whole log, so that the
    /// followers have nothing to do until its own write ends.
    pub fn followers_wait_for_disk(&self) -> bool {
        let leading = self.role.leading();
        let leading = leading.filter(|leading| leading.ext.commit_delay.is_active);
        leading.is_some_and(|leading| {
            let matched = |follower: &Progress| follower.matched;
            let stored = self.reached_by_majority(leading, self.durability.log, matched);
            stored == Some(self.log.last().index)
        })
    }

    /// Whether this leader still has to write the committed entry at `index`. A new commit may have
    /// to wait for that write: either because of the limit, or because followers have failed and
    /// the majority now needs the leader.
    ///
    /// Callers can rely on this state to end, because it excludes a leader that would not step down
    /// if the write hung.
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn has_yet_to_write(&self, index: u64) -> bool {
        self.durability.log < index && self.role.leading().is_some() && self.is_dispensable()
    }
}
