//! When a leader gives way because its files hang: its snapshots, and the log that it reads.
//!
//! Its writes may still work, so that fault alone is harmless. It matters if a follower waits for
//! data from the files, or if the state machine hangs too, as it does on the same volume. The files
//! of all nodes may hang together, and no leader can know that. So a node that leads again during
//! the same hang waits twice as long each time.

use std::time::Duration;

use biglock_base::Time;

use crate::{GaveUp, NodeId, Progress, Raft, StepContext};

/// The pause before the next campaign doubles only this often. No other node may be able to win.
const MAX_PAUSE_DOUBLINGS: u32 = 3;

/// From when on the work of a node counts as hung, unless it ends. Only the node sees that work.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct HangsAt {
    /// The present access to the files.
    files: Time,
    /// The present call of the state machine or of a callback.
    apply: Time,
}

impl HangsAt {
    /// Work that is not in progress hangs at [`Time::NEVER`].
    pub fn new(files: Time, apply: Time) -> HangsAt {
        HangsAt { files, apply }
    }
}

/// How a node has given way since its disk was last healthy.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct StepDowns {
    count: u32,
    /// Whether one was for a follower that waited for the files.
    for_follower: bool,
    /// How many voters replied when the rule was last applied.
    replying: usize,
}

#[doc(hidden)]
impl Raft {
    /// Applies the rule. A node calls this with each round of heartbeats.
    pub fn give_way_to_hung_files(
        &mut self,
        at: StepContext,
        hangs: HangsAt,
        past: &mut StepDowns,
    ) {
        let Some(leading) = self.role.leading().filter(|_| hangs.files <= at.now) else {
            return;
        };
        // After an election, a voter counts as replying for a while before its first reply.
        let voters = self.members().voters();
        let replying = Vec::from_iter(voters.filter(|&id| self.replies(id, at.now)));
        let is_heard = |follower: &Progress| follower.heard > leading.elected_at();
        let has_replied = |&&id: &&NodeId| self.follower(id).is_none_or(is_heard);
        let certain = replying.iter().filter(has_replied).count();
        if certain > past.replying {
            // A voter has returned, so the next election may end otherwise.
            past.count = 0;
        }
        past.replying = past.replying.clamp(certain, replying.len());
        let timeout = self.settings.operation_timeout();
        let doubled = |times: u32| timeout.saturating_mul(2_u32.saturating_pow(times));
        let since = hangs.files.max(leading.elected_at());
        let has_waited = |hangs_at: Time| hangs_at.max(since) + doubled(past.count) <= at.now;
        if has_waited(hangs.apply) && self.is_dispensable() {
            self.step_down_for(at, doubled(past.count.min(MAX_PAUSE_DOUBLINGS)));
        } else if has_waited(hangs.files) && self.access_hangs(at, past.for_follower) {
            past.for_follower = true;
        } else {
            return;
        }
        past.count += 1;
    }

    /// Gives way for a hung access that is no write of the log, if the other voters are a majority.
    pub fn disk_hangs(&mut self, at: StepContext) {
        if self.role.leading().is_some() && self.is_dispensable() {
            self.step_down_for(at, self.settings.operation_timeout());
        }
    }

    /// The node can still write its vote, and without a pause the shortest timeout would win again.
    fn step_down_for(&mut self, at: StepContext, pause: Duration) {
        self.step_down(at, GaveUp::StuckDisk);
        self.deadline = self.deadline + pause;
    }

    /// As [`disk_hangs`](Raft::disk_hangs), but only while a follower waits for data from the disk.
    /// Returns whether this leader steps down. A node that `has_given_way` for that reason does so
    /// again only if it can commit nothing.
    pub fn access_hangs(&mut self, at: StepContext, has_given_way: bool) -> bool {
        let gives_way = self.peers().any(|id| self.waits_for_disk(id, at.now))
            && self.is_dispensable()
            && !(has_given_way && self.majority_works(at.now));
        if gives_way {
            self.disk_hangs(at);
        }
        gives_way
    }

    /// Whether this follower stalls, and needs data that its leader does not have in memory.
    fn waits_for_disk(&self, id: NodeId, now: Time) -> bool {
        let needs_disk = |follower: &Progress| follower.next <= self.log.before().index;
        self.follower(id).is_some_and(needs_disk)
            && self.stalled_for(id, now) >= self.settings.operation_timeout()
    }
}
