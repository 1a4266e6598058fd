//! Decides when a leader steps down because snapshot I/O or a read of old log entries hangs.
//!
//! Log writes may still work, so such a hang alone is harmless. It matters if a follower is waiting
//! for data from those files, or if the state machine hangs too, as it will if it uses the same
//! volume.
//!
//! The files of all nodes may hang at once, which a leader cannot detect. To avoid constant
//! elections, a node that is re-elected during the same hang waits twice as long each time before
//! it steps down again.
//!
//! The first wait is three maximum election timeouts plus one second. The wait returns to that
//! value when an unreachable voter comes back. The node's once-a-second check of its files counts
//! as a read.
//!
//! A hung volume goes unnoticed if the file system answers from its cache.
//!
//! A leader may see its state machine's progress only every 64 commands. With the default timeouts,
//! commands that take over 30 ms each can thus look blocked, and the leader steps down if its reads
//! also hang. Raise the timeouts to avoid this.

use std::time::Duration;

use biglock_base::Time;

use crate::{GaveUp, NodeId, Progress, Raft, StepContext};

/// After stepping down for a hung disk, a node delays its next campaign. That delay doubles at most
/// this many times, because the node may be the only one that can win an election.
const MAX_PAUSE_DOUBLINGS: u32 = 3;

/// The deadlines after which a node's running operations count as hung. The caller supplies them,
/// because the protocol does no I/O and cannot observe those operations.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct HangsAt {
    /// The deadline for the current access to a snapshot file, or read of the log.
    files: Time,
    /// The deadline for the current call to the state machine or to a callback.
    apply: Time,
}

impl HangsAt {
    /// Creates the deadlines. Pass [`Time::NEVER`] for an operation that is not running.
    pub fn new(files: Time, apply: Time) -> HangsAt {
        HangsAt { files, apply }
    }
}

/// A record of how often a node has stepped down since its disk was last healthy, used for backoff.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct StepDowns {
    count: u32,
    /// Whether the node has already stepped down because a follower needed data from the hung
    /// files.
    for_follower: bool,
    /// The number of voters that were replying at the previous check.
    replying: usize,
}

#[doc(hidden)]
impl Raft {
    /// Steps down if file I/O has hung for too long, and either the state machine hangs too or a
    /// follower needs data from the files. Call this with each round of heartbeats.
    pub fn give_way_to_hung_files(
        &mut self,
        at: StepContext,
        hangs: HangsAt,
        past: &mut StepDowns,
    ) {
        let Some(leading) = self.role.leading().filter(|_| hangs.files <= at.now) else {
            return;
        };
        // A new leader assumes for a while that all voters are replying. So `replying` is an upper
        // bound, and `certain` counts only the voters that have actually replied.
        let voters = self.members().voters();
        let replying = Vec::from_iter(voters.filter(|&id| self.replies(id, at.now)));
        let is_heard = |follower: &Progress| follower.heard > leading.elected_at();
        let has_replied = |&&id: &&NodeId| self.follower(id).is_none_or(is_heard);
        let certain = replying.iter().filter(has_replied).count();
        if certain > past.replying {
            // A voter has come back, so another node may now be able to take over. Reset the
            // backoff.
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

    /// Steps down because disk I/O other than a log write hangs, provided that the other voters can
    /// form a majority without this node.
    pub fn disk_hangs(&mut self, at: StepContext) {
        if self.role.leading().is_some() && self.is_dispensable() {
            self.step_down_for(at, self.settings.operation_timeout());
        }
    }

    /// Steps down, and delays this node's next campaign by `pause`. The node may still be able to
    /// persist a vote while its other file I/O hangs, so without the delay it could be re-elected.
    fn step_down_for(&mut self, at: StepContext, pause: Duration) {
        self.step_down(at, GaveUp::StuckDisk);
        self.deadline = self.deadline + pause;
    }

    /// Like [`disk_hangs`](Raft::disk_hangs), but only if a follower is waiting for data from this
    /// leader's disk. Returns whether the leader stepped down.
    ///
    /// `has_given_way` means that the node has stepped down for this reason before. It then steps
    /// down again only if no majority is making progress.
    pub fn access_hangs(&mut self, at: StepContext, has_given_way: bool) -> bool {
        let gives_way = self.peers().any(|id| self.waits_for_disk(id, at.now))
            && self.is_dispensable()
            && !(has_given_way && self.majority_works(at.now));
        if gives_way {
            self.disk_hangs(at);
        }
        gives_way
    }

    /// Whether the follower `id` has stopped making progress and needs data that the leader must
    /// read from disk.
    fn waits_for_disk(&self, id: NodeId, now: Time) -> bool {
        let needs_disk = |follower: &Progress| follower.next <= self.log.before().index;
        self.follower(id).is_some_and(needs_disk)
            && self.stalled_for(id, now) >= self.settings.operation_timeout()
    }
}
