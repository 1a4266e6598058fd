//! The faults of the disks in a swarm test, and the reports of the nodes about them.

use std::time::Duration;

use biglock::raft::{GaveUp, Role};
use biglock::{NodeId, StorageError};

use super::{HEARTBEAT, Swarm};
use crate::simulator::machine::SLOW;

/// Longer than any test.
pub(super) const FOR_EVER: Duration = Duration::from_secs(3600);

impl Swarm {
    /// No access to this disk ends for this long.
    pub(super) fn stall(&mut self, id: NodeId, time: Duration) {
        self.slowed.insert(id);
        self.sim.stall_disk(id, time);
    }

    /// From now on each write takes equally long on all disks: up to ten thirds of the longest
    /// election timeout, as a second does with the default settings.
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
        self.sim.disk(id).habits().latency.start >= SLOW
    }

    /// Ends the slowness of all disks, and the stalls that would last longer than `rest`.
    pub(super) fn speed_up_disks(&mut self, rest: Duration) {
        for id in self.ids() {
            if self.sim.disk(id).habits().stalled_until > self.sim.now() + rest {
                self.sim.stall_disk(id, Duration::ZERO);
            }
            if self.is_slow(id) {
                self.sim.act(format!("the disk of server {} is fast", id.0));
                let latency = self.up_to(&[1, 4]);
                self.sim.disk(id).change(|disk| disk.latency = latency);
            }
        }
    }

    /// Gives a node a fault that its machine does not report to the others. A hung disk works
    /// again after `time`.
    pub(super) fn degrade(&mut self, id: NodeId, time: Duration) {
        let disk = self.sim.disk(id).clone();
        let (entries, snapshot) = disk.look(|it| (it.log.last().index, it.log.before().index));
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
                let error = StorageError::new("the folder is lost");
                self.sim.call(id, |node, now| node.data_lost(now, error));
                "loses its folder"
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
            let Some(node) = machine.life.as_ref().map(|life| &life.shared) else {
                continue;
            };
            let seen = node.metrics();
            assert!(
                machine.disk.has_failed()
                    || (seen.disk_failed_reads == 0 && !node.raft.has_damage()),
                "{id} reports damaged data, and its disk has none"
            );
            let is_stuck = matches!(
                node.raft.role(),
                Role::Follower(it) if it.gave_up == Some(GaveUp::StuckDisk)
            );
            assert!(
                self.slowed.contains(id) || (seen.disk_hung + seen.disk_slow == 0 && !is_stuck),
                "{id} reports a slow or hung disk, and its disk is fast"
            );
        }
    }
}
