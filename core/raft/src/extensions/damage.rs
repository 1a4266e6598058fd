//! Stored entries and snapshots that cannot be read.
//!
//! A leader reads only data that it has applied, so its state machine has a good copy. It stops
//! reading the damaged data, appends an entry, and takes a snapshot when that entry is applied. The
//! followers that needed the data get this snapshot, and the storage deletes the damaged files.
//!
//! The entry gives the snapshot a position of its own. Two snapshots of one state may have
//! different bytes, and a follower would mix their chunks if they had the same position.

use biglock_base::Time;

use crate::{EntriesToRead, GaveUp, NodeId, Payload, Position, Raft, StepContext};

/// Stored data that could not be read, and the snapshot that will replace it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct Damage {
    /// The entries up to this index are not read from disk any more.
    entries: u64,
    /// The snapshots up to this index are not read any more.
    snapshot: u64,
    /// The first entry that was written after the damage was found. With a snapshot that covers it,
    /// the storage needs none of the damaged files.
    pub(super) replaced_at: u64,
    /// When the leader stops waiting for the commit of that entry.
    deadline: Time,
    /// Whether that time has passed.
    is_overdue: bool,
}

impl Damage {
    /// The index that a snapshot must reach to give followers what they lack.
    fn needed(&self) -> u64 {
        match self.snapshot {
            0 => self.entries,
            snapshot => self.entries.max(snapshot + 1),
        }
    }
}

#[doc(hidden)]
impl Raft {
    /// Handles a failed read of entries. Returns whether it shows damage. It does not if the
    /// storage was allowed to drop them meanwhile.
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

    /// Handles a failed read of a snapshot. Returns whether it shows damage. It does not if a later
    /// snapshot has replaced this one: the followers get that one then.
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
        // If it is refused, another entry takes its place: a command, or the no-op of a new leader.
        let _ = self.propose(at, Payload::Noop);
    }

    /// Whether stored data is damaged, and no snapshot has replaced it yet.
    pub fn has_damage(&self) -> bool {
        self.ext.damage.is_some()
    }

    /// Whether a snapshot of the applied state is due because of damage.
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

    /// Sends the latest snapshot to the followers that receive one which ends at `index` or before.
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

    /// Whether this follower needs entries that are not read because of damage.
    pub(super) fn awaits_replacement(&self, id: NodeId) -> bool {
        let lacks = |index| self.follower(id).is_some_and(|peer| peer.next <= index);
        let unreadable = self.ext.damage.map_or(0, |damage| damage.entries);
        unreadable > self.snapshots.last().index && lacks(unreadable)
    }

    /// Acts if the entry for the replacement is not committed in time: the commit may need the very
    /// followers that wait for the replacement. Then a snapshot of the present state helps them. If
    /// that would have the position of the damaged one, or finds no disk space, another node must
    /// lead. If none can, the leader reads the snapshot again, because the error may have been
    /// transient, and may step down.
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
        // A silent voter may have the data, and reach the followers that wait.
        if self.members().voters().any(|id| !self.replies(id, at.now)) {
            self.give_way_to_blocked_followers(at, GaveUp::NoQuorum);
        }
    }
}
