//! Recovery from stored entries or snapshots that the leader cannot read.
//!
//! A leader only reads back data that it has already applied, so its state machine can replace that
//! data. The leader stops reading the damaged data, appends a no-op entry, and takes a snapshot
//! once that entry is applied. Followers that needed the data get the new snapshot, and the storage
//! deletes the damaged files.
//!
//! The no-op ensures that the new snapshot ends at a later index than the damaged one. Two
//! snapshots of the same state may differ in their bytes, and a follower would mix up their chunks
//! if both ended at the same index.
//!
//! The repair is stuck if committing the no-op needs a follower that is itself waiting for the
//! snapshot. The leader then keeps retrying the read, and steps down if an unreachable voter might
//! have the data.
//!
//! The leader reports the repair once its log has durably recorded the new snapshot. From then on,
//! a start skips the damaged segment, even if it is not deleted yet.

use biglock_base::Time;

use crate::{EntriesToRead, GaveUp, NodeId, Payload, Position, Raft, StepContext};

/// Stored data that could not be read, and the snapshot that will replace it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct Damage {
    /// Entries up to this index may be damaged, and are no longer read from disk. Zero if none are.
    entries: u64,
    /// Snapshots that end at or before this index are no longer read. Zero if none is damaged.
    snapshot: u64,
    /// The index of the first entry appended after the damage was found. Once a snapshot covers
    /// this index, the storage needs none of the damaged files.
    pub(super) replaced_at: u64,
    /// When the leader stops waiting for the entry at `replaced_at` to commit. It then tries other
    /// ways to unblock the followers that need the damaged data; see `hasten_replacement`.
    deadline: Time,
    /// Whether the deadline has passed before a new snapshot could replace the damaged data.
    is_overdue: bool,
}

impl Damage {
    /// The index that a new snapshot must reach to replace the damaged data. It must cover all
    /// damaged entries, and end after the damaged snapshot.
    fn needed(&self) -> u64 {
        match self.snapshot {
            0 => self.entries,
            snapshot => self.entries.max(snapshot + 1),
        }
    }
}

#[doc(hidden)]
impl Raft {
    /// Handles a failure to read entries from disk. Returns true if the log is damaged, and false
    /// if the entries were merely compacted away after the read was requested.
    pub fn entries_unreadable(&mut self, at: StepContext, of: &EntriesToRead) -> bool {
        let first = of.first - u64::from(of.prev.is_none());
        let is_damage = self.disk_log().is_some_and(|disk| disk.first <= first);
        if is_damage {
            // Any of the requested entries may be the damaged one.
            self.record_damage(at, of.last, 0);
        }
        self.entries_read(of, None);
        is_damage
    }

    /// Handles a failure to read the snapshot that ends at `last`. Returns true if the snapshot is
    /// damaged. Returns false if a newer snapshot has replaced it, and sends the followers the
    /// newer snapshot instead.
    pub fn snapshot_unreadable(&mut self, at: StepContext, last: Position) -> bool {
        let is_damage = last == self.snapshots.last();
        if is_damage {
            self.record_damage(at, 0, last.index);
        } else {
            self.resend_snapshots_up_to(last.index);
        }
        is_damage
    }

    fn record_damage(&mut self, at: StepContext, entries: u64, snapshot: u64) {
        let mut damage = self.ext.damage.unwrap_or_default();
        if entries <= damage.entries && snapshot <= damage.snapshot {
            return;
        }
        damage.entries = damage.entries.max(entries);
        damage.snapshot = damage.snapshot.max(snapshot);
        damage.replaced_at = self.log.last().index + 1;
        damage.deadline = at.now + self.settings.operation_timeout();
        self.ext.damage = Some(damage);
        self.drop_damaged();
        // The replacement snapshot needs one new entry to cover. If this proposal is refused, any
        // later entry will do, such as a command or the next leader's no-op.
        let _ = self.propose(at, Payload::Noop);
    }

    /// Whether stored data is damaged, and no snapshot has replaced it yet.
    pub fn has_damage(&self) -> bool {
        self.ext.damage.is_some()
    }

    /// Whether to take a snapshot now in order to replace damaged data on disk.
    pub(super) fn wants_replacement(&self) -> bool {
        self.ext.damage.is_some_and(|damage| {
            let (last, needed) = (self.snapshots.last().index, damage.needed());
            let helps = damage.is_overdue && last < needed && needed <= self.applied;
            helps || damage.replaced_at <= self.applied
        })
    }

    /// Stops using the damaged data that the latest snapshot covers.
    pub(super) fn drop_damaged(&mut self) {
        let Some(damage) = self.ext.damage else {
            return;
        };
        let last = self.snapshots.last().index;
        let is_replaced = damage.replaced_at <= last;
        if let Some(disk) = &mut self.ext.disk_log
            && (1..=last).contains(&damage.entries)
        {
            let dropped = if is_replaced { last } else { damage.entries };
            disk.first = disk.first.max(dropped + 1);
        }
        if damage.snapshot < last {
            self.resend_snapshots_up_to(damage.snapshot);
        }
        self.ext.damage.take_if(|_| is_replaced);
    }

    /// Restarts every transfer of a snapshot that ends at or before `index`, using the latest
    /// snapshot.
    fn resend_snapshots_up_to(&mut self, index: u64) {
        let queued = &mut self.snapshots.to_send;
        queued.retain(|chunk| chunk.last.index > index);
        let followers = self.role.followers();
        let sent = followers.filter_map(|(id, peer)| Some((id, peer.snapshot_sent()?)));
        let stuck = sent.filter(|(_, last)| last.index <= index);
        for id in stuck.map(|(id, _)| id).collect::<Vec<NodeId>>() {
            self.send_snapshot(id);
        }
    }

    /// Whether this snapshot is known to be damaged.
    pub fn is_damaged(&self, snapshot: Position) -> bool {
        let damage = self.ext.damage;
        damage.is_some_and(|damage| snapshot.index <= damage.snapshot)
    }

    /// Whether the follower `id` needs damaged entries, and so must wait for a new snapshot.
    pub(super) fn awaits_replacement(&self, id: NodeId) -> bool {
        let lacks = |index| self.follower(id).is_some_and(|peer| peer.next <= index);
        let unreadable = self.ext.damage.map_or(0, |damage| damage.entries);
        unreadable > self.snapshots.last().index && lacks(unreadable)
    }

    /// Breaks a possible deadlock when damaged data is not replaced in time. The replacement
    /// snapshot waits for a new entry to commit, but that commit may need the very followers that
    /// are waiting for the snapshot. The leader tries these remedies in order:
    ///
    /// 1. Snapshot the current state. This is impossible if the disk is full, or if the snapshot
    ///    would end at the same index as the damaged one.
    /// 2. Transfer leadership to another voter.
    /// 3. Read the damaged snapshot again, in case the error was transient, and possibly step down.
    pub fn hasten_replacement(&mut self, at: StepContext) {
        let damage = self.ext.damage.as_mut();
        let Some(damage) = damage.filter(|damage| damage.deadline <= at.now) else {
            return;
        };
        damage.is_overdue = true;
        damage.deadline = at.now + self.settings.operation_timeout();
        let can_replace = self.commit >= damage.needed() && !self.snapshots.is_paused;
        if can_replace || self.transfer_to_any(at) {
            return;
        }
        self.ext.damage = self.ext.damage.map(|damage| Damage {
            snapshot: 0,
            ..damage
        });
        // A voter that this leader cannot reach may have an intact copy of the data. Stepping down
        // gives that voter a chance to lead and to serve the waiting followers.
        if self.members().voters().any(|id| !self.replies(id, at.now)) {
            self.give_way_to_blocked_followers(at, GaveUp::NoQuorum);
        }
    }
}
