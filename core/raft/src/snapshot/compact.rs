//! A node takes a snapshot of its own state, and removes the covered entries from its log.

use biglock_base::Time;
use bytes::Bytes;

use crate::{Entries, Members, Position, Raft, Snapshot, SnapshotHead};

impl Raft {
    /// The latest snapshot.
    pub fn snapshot(&self) -> Option<&Snapshot> {
        self.snapshots.latest.as_ref()
    }

    /// Whether the log has grown enough since the last snapshot to take another one, or stored
    /// data is damaged.
    pub fn wants_snapshot(&self) -> bool {
        if self.wants_replacement() {
            return self.knows_members();
        }
        let (last, bytes) = (self.snapshots.last().index, self.bytes_since_snapshot());
        let sends = || self.role.leading().is_some_and(|it| it.sends_snapshots());
        let limit = match self.snapshots.stored_length {
            Some(length) => self.log_limit(last, length),
            None if bytes < self.settings.snapshot_every => return false,
            // While a follower receives a snapshot, it falls behind. If a new snapshot removed the
            // entries in between, the follower would need that one too. So the limit is higher.
            None if sends() => self.settings.snapshot_every.saturating_mul(4),
            None => self.settings.snapshot_every,
        };
        bytes >= limit && self.applied > last && self.knows_members()
    }

    /// Whether a snapshot taken now would include the members. A node that joins a cluster does not
    /// know them before it applies the entry that adds it.
    pub fn knows_members(&self) -> bool {
        !self.members_at(self.applied).is_empty()
    }

    /// The size of the log at which a node with stored snapshots takes the next one. It grows with
    /// the snapshot, so the cost per command stays the same however large the state is
    /// (dissertation, 5.1.2). It differs from node to node and from time to time, so that the nodes
    /// of a cluster do not all write their state at once.
    fn log_limit(&self, last: u64, length: u64) -> usize {
        // The files of the log are a little longer than its entries.
        let length = usize::try_from(length - length / 8).unwrap_or(usize::MAX);
        let least = self.settings.snapshot_every.max(length);
        let mixed = (self.id().0 ^ last.rotate_left(32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        // Up to a quarter more.
        least.saturating_add(least / 1024 * (mixed >> 56) as usize)
    }

    fn bytes_since_snapshot(&self) -> usize {
        // Entries that are not yet applied would not be covered.
        let uncounted = self.snapshots.kept_bytes + self.unapplied;
        let on_disk = self.disk_log.as_ref().map_or(0, |disk| disk.left);
        self.log.bytes().saturating_sub(uncounted) + on_disk
    }

    /// Begins a stored snapshot of the applied state, and returns its metadata. The length is not
    /// known yet. [`Raft::compact_stored`] ends it.
    #[doc(hidden)]
    pub fn begin_snapshot(&mut self) -> Option<SnapshotHead> {
        let (last, time, members) = self.snapshot_head(self.applied)?;
        let covered = self.bytes_since_snapshot();
        if let Some(disk) = &mut self.disk_log {
            disk.covered = covered;
        }
        Some(SnapshotHead {
            last,
            time,
            members,
            length: 0,
        })
    }

    /// The metadata of a snapshot that covers the entries up to `index`. `None` if that entry is no
    /// longer in memory or not yet applied.
    pub fn snapshot_head(&self, index: u64) -> Option<(Position, Time, Members)> {
        let last = Position {
            term: self.log.term_at(index)?,
            index,
        };
        let time = self.log.get(index)?.time;
        (index <= self.applied).then(|| (last, time, self.members_at(index).clone()))
    }

    /// Installs a snapshot that this node has taken, and removes the covered entries from the log.
    /// The last few stay for followers that lag. Returns false, and does nothing, if there is a
    /// later snapshot.
    pub fn compact(&mut self, snapshot: Snapshot) -> bool {
        let last = snapshot.last;
        if self.snapshot().is_some_and(|s| s.last >= last) {
            return false;
        }
        assert!(
            last.index <= self.applied && self.log.contains(last),
            "a snapshot covers only applied entries, and {last:?} is not applied"
        );
        // Entries that a follower needs stay as long as they are shorter than another snapshot.
        let shorter = self.log.first_within(snapshot.data.len()).saturating_sub(1);
        // A follower that has confirmed nothing does not count.
        let reached = self.reached_by_live().filter(|&index| index > 0).min();
        let needed = reached.map_or(last.index, |reached| reached.max(shorter));
        self.take_snapshot(snapshot);
        let trailing = last.index.saturating_sub(self.settings.keep_entries);
        self.compact_to(trailing.min(needed));
        self.snapshots.kept_bytes = self.log.bytes_until(last.index);
        true
    }

    /// Installs a stored snapshot that this node has taken. As [`compact`](Raft::compact), but if
    /// the storage can read the log, the size of the log in memory does not depend on snapshots.
    #[doc(hidden)]
    pub fn compact_stored(&mut self, head: SnapshotHead) {
        let (length, snapshot) = (head.length, head.with_data(Bytes::new()));
        let is_installed = match self.disk_log {
            Some(_) => self.compact_on_disk(snapshot),
            None => self.compact(snapshot),
        };
        if is_installed {
            self.snapshots.set_stored_length(length);
            self.drop_damaged();
        }
    }

    /// Installs a snapshot, and lets the storage drop the entries that no live follower needs.
    /// Returns false, and does nothing, if there is a later snapshot.
    fn compact_on_disk(&mut self, snapshot: Snapshot) -> bool {
        let (previous, last) = (self.snapshots.last().index, snapshot.last);
        if last.index <= previous {
            return false;
        }
        assert!(
            last.index <= self.applied,
            "a snapshot covers only applied entries, and {last:?} is not applied"
        );
        let since_previous = self.bytes_since_snapshot();
        self.take_snapshot(snapshot);
        // The entry before the next one of a follower is read for its term.
        let needed = self.reached_by_live().min();
        // Covered entries that are not written yet never will be, and the storage keeps no gap.
        let is_on_disk = last.index <= self.durability.log;
        let needed = needed.filter(|_| is_on_disk).unwrap_or(u64::MAX);
        self.snapshots.kept_bytes = self.log.bytes_until(last.index);
        let in_memory = self.log.bytes() - self.snapshots.kept_bytes - self.unapplied;
        if let Some(disk) = &mut self.disk_log {
            disk.left = since_previous.saturating_sub(disk.covered + in_memory);
            disk.covered = 0;
            let needed = needed.clamp(previous.max(1), last.index + 1);
            disk.first = disk.first.max(needed);
        }
        true
    }

    /// The index that each follower has reached, or will reach with the snapshot that it receives.
    /// Followers that do not reply do not count.
    fn reached_by_live(&self) -> impl Iterator<Item = u64> {
        let (now, followers) = (self.beat().sent, self.role.followers());
        let live = followers.filter(move |&(id, _)| self.is_live(id, now));
        live.map(|(_, it)| it.snapshot_sent().map_or(it.matched, |last| last.index))
    }

    /// Removes the entries up to `index` from memory. A snapshot covers them, or the disk has them.
    pub(crate) fn compact_to(&mut self, index: u64) {
        self.discarded.0.extend(self.log.compact_to(index));
        self.membership.compact_to(index);
    }

    /// Entries that left the log. Dropping them may take long.
    pub fn take_discarded(&mut self) -> Vec<Entries> {
        std::mem::take(&mut self.discarded.0)
    }

    pub(super) fn take_snapshot(&mut self, snapshot: Snapshot) {
        // A received snapshot replaces all that was stored before it.
        let is_received = snapshot.last.index > self.applied;
        self.damage
            .take_if(|it| is_received && it.replaced_at <= snapshot.last.index);
        self.snapshots.latest = Some(snapshot);
        self.snapshots.is_unstored = false;
        self.durability.snapshot_changed();
    }
}
