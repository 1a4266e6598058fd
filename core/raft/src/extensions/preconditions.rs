//! Safety checks that refuse a leadership transfer or membership change if it would leave the
//! cluster without a working leader or majority. An operator can skip them by forcing the request.
//!
//! The checks measure a member's lag in time as well as in entries. The age of the oldest entry
//! that a member lacks shows how long a commit would have to wait for that member.
//!
//! A membership change requested right after an election waits until the new leader is ready.
//!
//! Before a removal or transfer, the leader appends a test entry. A node counts as working if it
//! acknowledges that entry within an election timeout. Before a promotion, the learner need only
//! have replied within the last three timeouts. Neither check detects hung disk reads, so such a
//! node can become leader. It steps down if a follower needs data from its disk.
//!
//! A leader with `--memory`, or any storage whose `is_instant` returns true, appends no test entry.
//! It can therefore miss another node's hung disk.
//!
//! A learner has caught up when it lacks at most 1,000 entries, not counting those in flight, and
//! no missing entry is older than the maximum election timeout. Under a very high load, more
//! entries than that can be waiting for the learner's fsync or for the leader's flow control.

use std::collections::{BTreeMap, BTreeSet};

use biglock_base::Time;

use crate::{
    Change, ChangeRefused, HeartbeatRound, LeaderState, NodeId, Payload, Position, Progress,
    ProgressState, Raft, StepContext, TransferRefused,
};

/// The maximum number of entries by which the target of a leadership transfer may lag behind.
const MAX_TARGET_LAG: u64 = 10_000;

/// The maximum number of entries that a learner may lack when it becomes a voter, not counting
/// those in flight.
const MAX_LEARNER_LAG: u64 = 1000;

impl Raft {
    /// Like [`force_transfer`](Raft::force_transfer), but refuses a target that is unresponsive or
    /// far behind.
    ///
    /// # Errors
    /// If this node refuses the transfer. Its state is unchanged.
    pub fn transfer(&mut self, at: StepContext, to: NodeId) -> Result<(), TransferRefused> {
        self.check_target(at.now, to)?;
        self.force_transfer(at, to)
    }

    /// Starts a leadership transfer to whichever voter is the first to acknowledge the whole log.
    /// Earlier acknowledgements do not count, because their senders may have crashed since. Only
    /// that one voter receives TimeoutNow. Until then, the [successor](Raft::successor) is reported
    /// as the target.
    ///
    /// Returns whether a transfer is in progress now, which may be an earlier one.
    pub fn transfer_to_any(&mut self, at: StepContext) -> bool {
        let successor = self.successor(at.now);
        if let Some(to) = successor.filter(|&to| self.check_target(at.now, to).is_ok())
            && self.transferring_to().is_none()
        {
            self.begin_transfer(at, to, true);
            self.send_heartbeats(at);
        }
        self.transferring_to().is_some()
    }

    /// Checks that the target of a leadership transfer is responsive and nearly up to date. Returns
    /// `Ok` for an invalid transfer, such as one to a learner, which `force_transfer` then rejects.
    fn check_target(&self, now: Time, to: NodeId) -> Result<(), TransferRefused> {
        let is_first = self.transferring_to().is_none();
        let target = self.follower(to).filter(|_| is_first);
        let Some(target) = target.filter(|_| self.members().votes(to)) else {
            return Ok(());
        };
        if now >= target.heard + self.settings.election_timeout_max {
            return Err(TransferRefused::Silent(to));
        }
        // While the leader is still probing the target's log, as after an election, `matched` may
        // be far too low. Do not apply the limit on missing entries then.
        let is_known = !matches!(target.sending, ProgressState::Probing { .. });
        let entries = self.log.last().index - target.matched;
        if (is_known && entries > MAX_TARGET_LAG) || !self.keeps_up(to, now) {
            return Err(TransferRefused::Behind { to, entries });
        }
        Ok(())
    }

    /// The best node to take over as leader: the voter with the highest match index.
    ///
    /// Considers only other voters that have acknowledged an entry of the current term and have
    /// replied within the minimum election timeout. `None` if there is no such voter, or if this
    /// node is not the leader.
    pub fn successor(&self, now: Time) -> Option<NodeId> {
        let leading = self.role.leading()?;
        let replies = |follower: &Progress| {
            follower.matched >= leading.noop_index
                && now < follower.heard + self.settings.election_timeout_min
        };
        let fits = |&(id, follower): &(NodeId, _)| self.members().votes(id) && replies(follower);
        let voters = self.role.followers().filter(fits);
        let best = voters.max_by_key(|(_, follower)| (follower.matched, follower.heard));
        best.map(|(id, _)| id)
    }

    /// Like [`force_change`](Raft::force_change), but refuses to promote a learner that is
    /// unresponsive or has not caught up.
    ///
    /// # Errors
    /// If this node refuses the change. Its state is unchanged.
    pub fn change_members(
        &mut self,
        at: StepContext,
        change: &Change,
    ) -> Result<Position, ChangeRefused> {
        let leading = self.check_no_change()?;
        let members = self.members().with(change)?;
        if let Change::Promote(id) = *change {
            self.check_learner_fits(leading, id, at.now)?;
            let is_stalled = self.is_live(id, at.now) && !self.keeps_up(id, at.now);
            if is_stalled || !self.has_caught_up(leading, id, Some(at.now)) {
                let has = self.follower(id).map_or(0, |follower| follower.matched);
                let entries = self.log.last().index - has;
                return Err(ChangeRefused::CatchingUp { entries });
            }
            if !self.is_live(id, at.now) {
                return Err(ChangeRefused::Silent);
            }
        }
        self.append_members(at, members)
    }

    /// Returns a descriptive error if a learner cannot catch up because it has the wrong cluster ID
    /// or data directory.
    ///
    /// A mismatch is ignored while the learner replies to AppendEntries, because after a disaster
    /// recovery even a valid learner can report the old cluster ID for a while.
    fn check_learner_fits(
        &self,
        leading: &LeaderState,
        id: NodeId,
        now: Time,
    ) -> Result<(), ChangeRefused> {
        let is_ready = self.is_live(id, now) && self.has_caught_up(leading, id, Some(now));
        match self.current_mismatch(id, now) {
            Some(mismatch) if !is_ready && !self.replies(id, now) => {
                let why = format!(
                    "{id} {mismatch}, so it cannot catch up, and as a voter it could stop the \
                     cluster: keep its storage, which may hold other data, and check its address; \
                     or remove it, and add a joining node (`Config::joining` or `--join`) with a \
                     new ID and a new storage"
                );
                Err(ChangeRefused::Address { why })
            }
            _ => Ok(()),
        }
    }

    /// Whether a learner is close enough to the end of the leader's log to be promoted. If `now` is
    /// given, entries that are still in flight at that time do not count as missing.
    fn has_caught_up(&self, leading: &LeaderState, learner: NodeId, now: Option<Time>) -> bool {
        let Some(progress) = leading.followers.get(&learner) else {
            return false;
        };
        let first_excess = progress.matched + MAX_LEARNER_LAG + 1;
        let is_close = first_excess > self.log.last().index
            || now.is_some_and(|now| self.is_in_flight(leading, progress, first_excess, now));
        // Require the learner to have acknowledged an entry of the current term, which shows that
        // this leader can reach it.
        let has_caught_up = progress.matched >= leading.noop_index && is_close;
        has_caught_up && self.is_registered(learner)
    }

    /// Whether the entry at `index` was appended less than one round-trip time (RTT) ago, so that
    /// the follower's acknowledgement cannot be expected yet. A hung disk does not inflate the
    /// measured RTT, because a follower answers heartbeats without waiting for its disk.
    fn is_in_flight(&self, leading: &LeaderState, to: &Progress, index: u64, now: Time) -> bool {
        let has_replied = to.beat.round > 0;
        let round_trip = to.heard.since(to.beat.sent_at());
        let entry = self.log.get(index).filter(|_| has_replied);
        entry.is_some_and(|entry| leading.log_time_at(now) < entry.time + round_trip)
    }

    /// The learners of this leader, and whether each has caught up and may be promoted.
    #[doc(hidden)]
    pub fn learners_led(&self) -> BTreeMap<NodeId, bool> {
        let Some(leading) = self.role.leading() else {
            return BTreeMap::new();
        };
        let writes = |id| self.is_live(id, leading.now) && self.keeps_up(id, leading.now);
        // Pass `None`, so that entries in flight count as missing. Otherwise a learner could look
        // ready during a burst of commands, but be behind when its promotion is attempted.
        //
        // Under constant load, a learner may therefore never look ready. A caller that is waiting
        // to promote it then attempts the promotion only after a timeout.
        let is_ready = |id| writes(id) && self.has_caught_up(leading, id, None);
        let learners = self.members().learners();
        learners.map(|id| (id, is_ready(id))).collect()
    }

    /// Checks that the cluster could still commit entries after a removal or demotion that was
    /// requested at the time `asked`.
    ///
    /// A majority of the remaining voters must have answered a message sent at `asked` or later,
    /// and must have written all entries appended until then. Older replies do not count, because
    /// their senders may have failed since. Returns `Ok` for an invalid change, which
    /// [`change_members`](Raft::change_members) then rejects.
    ///
    /// # Errors
    /// [`ChangeRefused::TooEarly`] while replies may still arrive, for the maximum election timeout
    /// after `asked`; then [`ChangeRefused::NoMajority`] or [`ChangeRefused::NotWriting`].
    pub fn check_majority_after(
        &self,
        change: &Change,
        asked: Time,
        now: Time,
    ) -> Result<(), ChangeRefused> {
        let (Change::Remove(id) | Change::Demote(id)) = change else {
            return Ok(());
        };
        let is_valid = self.members().votes(*id) && self.members_since() <= self.commit;
        let leading = self.role.leading().filter(|_| is_valid);
        let (Some(leading), Ok(members)) = (leading, self.members().with(change)) else {
            return Ok(());
        };
        let replied = |id: &NodeId| {
            let follower = leading.followers.get(id);
            *id == self.id() || follower.is_some_and(|follower| follower.beat.sent_at() >= asked)
        };
        let silent: BTreeSet<NodeId> = members.voters().filter(|id| !replied(id)).collect();
        let (needed, voters) = (members.majority(), members.voters().count());
        let is_stalled = |id: &NodeId| !replied(id) || !self.has_confirmed_until(*id, asked);
        let stalled: BTreeSet<NodeId> = members.voters().filter(is_stalled).collect();
        if voters - stalled.len() >= needed {
            return Ok(());
        }
        if now < asked + self.settings.election_timeout_max {
            return Err(ChangeRefused::TooEarly);
        }
        if voters - silent.len() >= needed {
            return Err(ChangeRefused::NotWriting {
                needed,
                voters,
                stalled,
            });
        }
        Err(ChangeRefused::NoMajority {
            needed,
            voters,
            silent,
        })
    }

    /// Whether it is too early to decide on a membership change. The leader must first commit an
    /// entry of its term. Before a removal or demotion, it also waits for replies which show that
    /// the remaining voters can still commit entries.
    #[doc(hidden)]
    pub fn is_early(&self, change: &Change, asked: Time, now: Time) -> bool {
        self.lacks_first_commit()
            || self.check_majority_after(change, asked, now) == Err(ChangeRefused::TooEarly)
    }

    /// The last heartbeat that each follower of this leader has answered.
    #[doc(hidden)]
    pub fn answered_rounds(&self) -> BTreeMap<NodeId, HeartbeatRound> {
        let followers = self.role.followers();
        followers.map(|(id, peer)| (id, peer.beat)).collect()
    }

    /// The timestamp of the oldest entry of this term that the member `id` has not acknowledged, or
    /// `None` if it has them all. Zero if that entry is no longer in memory.
    fn first_unconfirmed(&self, leading: &LeaderState, id: NodeId) -> Option<Time> {
        let next = leading.noop_index.max(self.confirmed_by(id) + 1);
        let time = || self.log.get(next).map_or(Time::ZERO, |entry| entry.time);
        (next <= self.log.last().index).then(time)
    }

    /// Whether the member `id` has acknowledged all entries that this leader had appended by
    /// `time`.
    fn has_confirmed_until(&self, id: NodeId, time: Time) -> bool {
        self.role.leading().is_some_and(|leading| {
            let first = self.first_unconfirmed(leading, id);
            first.is_none_or(|first| first > leading.log_time_at(time))
        })
    }

    /// Whether the member `id` has acknowledged all entries that this leader appended more than one
    /// maximum election timeout ago.
    #[doc(hidden)]
    pub fn keeps_up(&self, id: NodeId, now: Time) -> bool {
        self.role.leading().is_some_and(|leading| {
            let first = self.first_unconfirmed(leading, id);
            let timeout = self.settings.election_timeout_max;
            first.is_none_or(|first| leading.log_time_at(now) < first + timeout)
        })
    }

    /// Appends a no-op entry to test the members' disks before the voter `without` is removed or
    /// demoted, because a hung disk goes unnoticed in an idle cluster. Does nothing if an entry has
    /// been appended since `asked`, the time of the request.
    #[doc(hidden)]
    pub fn test_disks(&mut self, without: NodeId, asked: Time) {
        let is_free = self.transferring_to().is_none();
        let Some(leading) = self.role.leading().filter(|_| is_free) else {
            return;
        };
        let is_valid = self.members().votes(without) && self.members().voters().count() > 1;
        if is_valid && self.log.last_time() < leading.log_time_at(asked) {
            // Timestamp the no-op with the time of the request, because `check_majority_after` only
            // waits for entries up to that time.
            let (now, random) = (asked, 0);
            self.append_entry(StepContext { now, random }, Payload::Noop);
            self.send_entries();
        }
    }

    /// Tests the disk of a leadership transfer's target, by appending a no-op entry that the target
    /// must write before it is sent TimeoutNow. Without this test, an up-to-date target with a hung
    /// disk would depose this leader, and then fail to win because it cannot persist its own vote.
    #[doc(hidden)]
    pub fn test_target_disk(&mut self, at: StepContext, to: NodeId) {
        let is_free = self.role.leading().is_some() && self.transferring_to().is_none();
        let is_valid = to != self.id() && self.members().votes(to) && !self.is_leaving();
        if is_free && is_valid && self.replies(to, at.now) {
            // Append directly, because `propose` would refuse the entry if the backlog is full.
            self.append_entry(at, Payload::Noop);
            self.send_entries();
        }
    }
}
