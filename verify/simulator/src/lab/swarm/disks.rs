//! Injects disk faults in a swarm test, and checks how the nodes report them.

use std::time::Duration;

use biglock::raft::{GaveUp, Role};
use biglock::{NodeId, StorageError};

use super::{HEARTBEAT, Swarm, TIMEOUT};
use crate::NodeEvent;
use crate::callers::Call;
use crate::machine::SLOW;

/// Longer than any test.
pub(super) const FOR_EVER: Duration = Duration::from_secs(3600);

impl Swarm {
    /// Blocks all I/O on this node's disk for `time`.
    pub(super) fn stall(&mut self, id: NodeId, time: Duration) {
        self.slowed.insert(id);
        self.sim.stall_disk(id, time);
    }

    /// Makes all disks equally slow. A write takes up to 10/3 of the maximum election timeout,
    /// which corresponds to one second with the default settings.
    pub(super) fn slow_down_disks(&mut self) {
        let machines = self.sim.machines.values();
        let timeouts = machines.map(|machine| machine.settings.election_timeout_max);
        let time = timeouts.min().unwrap_or_default() * self.choose(&[2, 4, 10]) / 3;
        self.sim.act(format!("each write takes {time:?}"));
        for id in self.ids() {
            self.slowed.insert(id);
            let disk = self.sim.disk(id);
            disk.change(|disk| disk.latency = time..time + HEARTBEAT / 20);
        }
    }

    pub(super) fn is_slow(&self, id: NodeId) -> bool {
        self.sim.disk(id).faults().latency.start >= SLOW
    }

    /// Makes this node's file I/O, such as for snapshots, hang indefinitely. Log writes still work.
    pub(super) fn hang_files(&mut self, id: NodeId) {
        self.sim.act(format!("the files of server {} hang", id.0));
        self.slowed.insert(id);
        self.sim.disk(id).let_files_hang(true);
    }

    pub(super) fn speed_up_disks(&mut self, rest: Duration) {
        for id in self.ids() {
            self.speed_up_disk(id, rest);
        }
    }

    /// Restores a disk's normal latency, and resumes any hung file I/O. If the disk is stalled with
    /// more than `rest` still to go, also ends the stall.
    pub(super) fn speed_up_disk(&mut self, id: NodeId, rest: Duration) {
        if self.sim.disk(id).faults().stalled_until > self.sim.now() + rest {
            self.sim.stall_disk(id, Duration::ZERO);
        }
        if self.is_slow(id) {
            self.sim.act(format!("the disk of server {} is fast", id.0));
            let latency = self.up_to(&[1, 4]);
            self.sim.disk(id).change(|disk| disk.latency = latency);
        }
        if self.sim.disk(id).files_hang() {
            self.sim
                .act(format!("the files of server {} work again", id.0));
            self.sim.disk(id).let_files_hang(false);
            self.end_accesses(id);
        }
    }

    /// Completes the node's pending disk operations immediately.
    pub(super) fn end_accesses(&mut self, id: NodeId) {
        use NodeEvent::{Saved, Transferred, Written};
        let is_access = |event: &NodeEvent| matches!(event, Written | Saved | Transferred);
        self.sim.hasten(id, is_access);
    }

    /// Leaves little or no space for snapshots, either on this node's disk or on all disks. Half of
    /// the time, an affected node is then asked for a snapshot or a backup.
    pub(super) fn fill_disks(&mut self, id: NodeId) {
        let (all, space) = (self.ids(), self.choose(&[0, 0, 150, 300, 600]));
        for id in self.choose(&[vec![id], all]) {
            (self.sim).act(format!("server {} has space for {space} bytes", id.0));
            self.sim.disk(id).limit(Some(space));
            match self.sim.random().u8(..4) {
                0 => drop(self.call(id, Call::Snapshot)),
                1 => drop(self.call(id, Call::Backup)),
                _ => {}
            }
        }
    }

    pub(super) fn free_disks(&mut self) {
        for id in self.ids() {
            if self.sim.disk(id).is_full() {
                self.sim.act(format!("server {} has space again", id.0));
                self.sim.disk(id).limit(None);
            }
        }
    }

    /// Checks that nodes that paused their snapshots because of a full disk resume them on their
    /// own.
    pub(super) fn expect_snapshots(&mut self) {
        // The limit allows for the longest backoff between snapshot attempts, plus one attempt.
        self.expect(TIMEOUT * 70, "snapshots do not resume", |sim| {
            sim.machines.values().all(|machine| {
                let Some(node) = machine.node.as_ref().map(|node| &node.shared) else {
                    return true;
                };
                // Count only the applied entries, because a snapshot cannot compact the others.
                let log: usize = machine.disk.inspect(|stored| {
                    let entries = stored.log.iter_from(stored.log.before().index + 1);
                    let applied = entries.take_while(|(index, _)| *index <= node.raft.applied());
                    applied.map(|(_, entry)| entry.size()).sum()
                });
                let is_due = log >= 2 * node.raft.settings().snapshot_every || node.holds_write();
                !node.raft.pauses_snapshots() || (node.raft.has_unstored_snapshot() && !is_due)
            })
        });
    }

    /// Injects a random fault that the other nodes are not notified of: a hung disk, a power-off, a
    /// lost data directory or unreadable data. A hung disk recovers after `time`.
    pub(super) fn degrade(&mut self, id: NodeId, time: Duration) {
        let disk = self.sim.disk(id).clone();
        let (entries, snapshot) =
            disk.inspect(|stored| (stored.log.last().index, stored.log.before().index));
        let what = match self.sim.random().u8(..8) {
            0 | 1 => return self.stall(id, time),
            2 => {
                self.sim.crash(id);
                for other in self.ids() {
                    self.sim.network().cut(id, other);
                }
                "is powered off"
            }
            3 => {
                disk.damage_up_to(u64::MAX, u64::MAX);
                let error = StorageError::new("the directory is lost");
                self.sim.call(id, |node, now| node.data_lost(now, error));
                "loses its directory"
            }
            4 => {
                disk.damage_up_to(u64::MAX, u64::MAX);
                "can read nothing from its disk"
            }
            _ => {
                disk.damage_up_to(entries, snapshot);
                "cannot read what it has stored so far"
            }
        };
        self.sim.act(format!("server {} {what}", id.0));
    }

    /// Checks that each node reports only faults that its disk has had since the node started.
    pub(super) fn check_reports(&self) {
        for (id, machine) in &self.sim.machines {
            let Some(node) = machine.node.as_ref().map(|node| &node.shared) else {
                continue;
            };
            let seen = node.metrics();
            assert!(
                machine.disk.has_failed()
                    || (seen.disk_failed_reads == 0 && !node.raft.has_damage()),
                "{id} reports damaged data, and its disk has none"
            );
            assert!(
                machine.disk.was_full() || seen.disk_abandoned_snapshots == 0,
                "{id} reports a full disk, and its disk has space"
            );
            assert!(
                seen.disk_lacks_room == 1 || !node.raft.pauses_snapshots(),
                "{id} takes no snapshots, and does not report it"
            );
            let is_stuck = matches!(
                node.raft.role(),
                Role::Follower(follower) if follower.gave_up == Some(GaveUp::StuckDisk)
            );
            assert!(
                self.slowed.contains(id) || (seen.disk_hung + seen.disk_slow == 0 && !is_stuck),
                "{id} reports a slow or hung disk, and its disk is fast"
            );
        }
    }
}
