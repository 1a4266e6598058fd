//! Stored entries and snapshots that cannot be read.
//!
//! A leader reads only data that it has applied, so its state machine has a good copy. It stops
//! reading the damaged data, appends an entry, and takes a snapshot when that entry is applied. The
//! followers that needed the data get this snapshot, and the storage deletes the damaged files.
//!
//! The entry gives the snapshot a position of its own. Two snapshots of one state may have
//! different bytes, and a follower would mix their chunks if they had the same position.

use super::disk::state::Damage;
use crate::{EntriesToRead, GaveUp, NodeId, Payload, Position, Raft, StepContext};

impl Raft {
    /// Handles a failed read of entries. Returns whether it shows damage. It does not if the
    /// storage was allowed to drop them meanwhile.
    #[doc(hidden)]
    pub fn entries_unreadable(&mut self, at: StepContext, of: &EntriesToRead) -> bool {
        let first = of.first - u64::from(of.prev.is_none());
        let is_damage = self.disk_log.as_ref().is_some_and(|it| it.first <= first);
        if is_damage {
            // Any of the requested entries may be the damaged one.
            self.record_damage(at, of.last, 0);
        }
        self.entries_read(of, None);
        is_damage
    }

    /// Handles a failed read of a snapshot. Returns whether it shows damage. It does not if a later
    /// snapshot has replaced this one: the followers get that one then.
    #[doc(hidden)]
    pub fn snapshot_unreadable(&mut self, at: StepContext, last: Position) -> bool {
        let is_damage = last == self.snapshots.last();
        if is_damage {
            self.record_damage(at, 0, last.index)
        } else {
            self.resend_snapshots_up_to(last.index)
        }
        is_damage
    }

    fn record_damage(&mut self, at: StepContext, entries: u64, snapshot: u64) {
        let mut damage = self.damage.unwrap_or_default();
        if entries <= damage.entries && snapshot <= damage.snapshot {
            return;
        }
        damage.entries = damage.entries.max(entries);
        damage.snapshot = damage.snapshot.max(snapshot);
        damage.replaced_at = self.log.last().index + 1;
        damage.deadline = at.now + self.settings.patience();
        self.damage = Some(damage);
        self.drop_damaged();
        // If it is refused, another entry takes its place: a command, or the no-op of a new leader.
        let _ = self.propose(at, Payload::Noop);
    }

    /// Whether stored data is damaged, and no snapshot has replaced it yet.
    #[doc(hidden)]
    pub fn has_damage(&self) -> bool {
        self.damage.is_some()
    }

    /// Whether a snapshot of the applied state is due because of damage.
    pub(crate) fn wants_replacement(&self) -> bool {
        self.damage.is_some_and(|damage| {
            let (last, needed) = (self.snapshots.last().index, damage.needed());
            let helps = damage.is_overdue && last < needed && needed <= self.applied;
            helps || damage.replaced_at <= self.applied
        })
    }

    /// Stops using the damaged data that the latest snapshot covers.
    pub(crate) fn drop_damaged(&mut self) {
        let Some(damage) = self.damage else {
            return;
        };
        let last = self.snapshots.last().index;
        let is_replaced = damage.replaced_at <= last;
        if let Some(disk) = &mut self.disk_log
            && (1..=last).contains(&damage.entries)
        {
            let dropped = if is_replaced { last } else { damage.entries };
            disk.first = disk.first.max(dropped + 1);
        }
        if damage.snapshot < last {
            self.resend_snapshots_up_to(damage.snapshot);
        }
        self.damage.take_if(|_| is_replaced);
    }

    /// Sends the latest snapshot to the followers that receive one which ends at `index` or before.
    fn resend_snapshots_up_to(&mut self, index: u64) {
        self.snapshots.to_send.retain(|it| it.last.index > index);
        let followers = self.role.followers();
        let sent = followers.filter_map(|(id, it)| Some((id, it.snapshot_sent()?)));
        let stuck = sent.filter(|(_, last)| last.index <= index);
        for id in stuck.map(|(id, _)| id).collect::<Vec<NodeId>>() {
            self.send_snapshot(id);
        }
    }

    /// Whether this snapshot is known to be damaged.
    #[doc(hidden)]
    pub fn is_damaged(&self, snapshot: Position) -> bool {
        self.damage.is_some_and(|it| snapshot.index <= it.snapshot)
    }

    /// Whether this follower needs entries that are not read because of damage.
    pub(crate) fn awaits_replacement(&self, id: NodeId) -> bool {
        let lacks = |index| self.follower(id).is_some_and(|it| it.next <= index);
        let unreadable = self.damage.map_or(0, |damage| damage.entries);
        unreadable > self.snapshots.last().index && lacks(unreadable)
    }

    /// Acts if the entry for the replacement is not committed in time: the commit may need the very
    /// followers that wait for the replacement. Then a snapshot of the present state helps them. If
    /// that would have the position of the damaged one, or finds no room, another node must lead.
    /// If none can, the leader reads the snapshot again, because the error may have been transient,
    /// and may step down.
    #[doc(hidden)]
    pub fn hasten_replacement(&mut self, at: StepContext) {
        let Some(damage) = self.damage.as_mut().filter(|it| it.deadline <= at.now) else {
            return;
        };
        damage.is_overdue = true;
        damage.deadline = at.now + self.settings.patience();
        let can_replace = self.commit >= damage.needed() && !self.snapshots.is_paused;
        if can_replace || self.transfer_to_any(at) {
            return;
        }
        self.damage = self.damage.map(|damage| Damage {
            snapshot: 0,
            ..damage
        });
        // A silent voter may have the data, and reach the followers that wait.
        if self.members().voters().any(|id| !self.replies(id, at.now)) {
            self.give_way_to_blocked_followers(at, GaveUp::NoQuorum);
        }
    }
}
