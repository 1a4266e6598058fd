//! The swarm test whose nodes run [the real storage](crate::real_disk).
//!
//! The manual promises that a node can restart after a kill, a power failure or a failed fsync, and
//! after it has reported replacing damaged data. In all these cases, the test restarts the node
//! without repairing its data directory.
//!
//! The test helps a node in only two cases, in which the manual promises no restart. It frees space
//! if a start fails on a full disk, and it undoes corruption that the node has not reported as
//! repaired. It also avoids one known limit: a kill during a directory fsync that fails.
//!
//! The test also salvages copies of the data directories. Without damage, nothing may be lost. With
//! one damaged file, salvage must refuse, or keep a prefix of a log that the node once held and
//! report the loss. If that file is the last log segment, the reported range is not checked, and
//! after a power failure the report may be missing. Some runs continue with a cluster that is
//! recovered from such a copy, or restored from a backup.

use std::sync::MutexGuard;

use biglock::{NodeId, Stored};

use super::faults::Fault;
use super::{Focus, HEARTBEAT, Swarm, TIMEOUT};
use crate::Sim;
use crate::callers::Call;
use crate::goals::{Goals, Reached};
use crate::real_disk::{CrashPoint, RealDisk};

pub(super) fn run(seed: u64) -> Goals {
    let mut swarm = Swarm::new(seed, Focus::RealDisks);
    for id in swarm.ids() {
        swarm.set_crash_point(id);
    }
    swarm.add_clients();
    swarm.cause_faults_and_restart(12);
    if swarm.shared.restores {
        swarm.restore_backups();
    }
    if swarm.one_in(3) {
        swarm.recover_from_survivor();
    }
    swarm.cause_faults_and_restart(6);
    for id in swarm.ids() {
        swarm.real_disk(id).crash_point = None;
    }
    swarm.finish()
}

impl Swarm {
    pub(super) fn real_disk(&self, id: NodeId) -> MutexGuard<'_, RealDisk> {
        self.sim.disk(id).real().expect("the test has real disks")
    }

    /// Injects `many` faults. After each, tests salvage on copies of some data directories, and
    /// restarts most nodes that are down. A restarted node is often made to crash again soon.
    fn cause_faults_and_restart(&mut self, many: usize) {
        for _ in 0..many {
            if !self.one_in(3) {
                self.ensure_leader();
            }
            let leader = self.any_leader();
            self.cause_faults(1);
            self.check_salvage(leader);
            for id in self.ids() {
                if self.sim.is_up(id) || self.one_in(4) {
                    continue;
                }
                self.sim.shut_down(id);
                self.check_salvage(id);
                self.start(id);
                match self.sim.random().u8(..6) {
                    0 => self.cause(Fault::Restart, id),
                    1 | 2 => self.set_crash_point(id),
                    _ => {}
                }
            }
        }
    }

    /// Repairs the cluster if it has no leader, because most faults exercise little code while
    /// nothing is being committed.
    fn ensure_leader(&mut self) {
        if self.sim.leader().is_none() {
            self.repair();
            self.sim
                .run_until(TIMEOUT * 2, |sim| sim.leader().is_some());
            self.work_for(HEARTBEAT);
        }
    }

    fn check_salvage(&mut self, id: NodeId) {
        let acknowledged = self.sim.disk(id).inspect(Stored::clone);
        for with_damage in [false, true, true, true] {
            let copy = self
                .real_disk(id)
                .salvage_copy(id, &acknowledged, with_damage);
            let report = copy.and_then(|copy| copy.report);
            let has_loss = report.is_some_and(|report| report.kept < report.known);
            self.sim.context.reaches(Reached::SalvageWithLoss, has_loss);
        }
    }

    /// Arranges for the node to crash during a later disk operation of a randomly chosen kind.
    pub(super) fn set_crash_point(&mut self, id: NodeId) {
        use CrashPoint::*;
        let point = self.choose(&[
            AnyWrite,
            Truncation,
            SnapshotRecord,
            Registry,
            OwnSnapshot,
            ReceivedChunk,
            BackgroundJobs,
        ]);
        self.real_disk(id).crash_point = Some(point);
    }

    /// Flips a bit in the leader's log or snapshot, and makes the leader read it for a lagging node
    /// or a backup. If the leader reports that it has repaired the damage, the test leaves the bit
    /// flipped, and usually restarts the leader at once to verify the repair.
    pub(super) fn corrupt_leaders_file(&mut self) {
        self.repair();
        self.ensure_leader();
        let id = self.any_leader();
        self.real_disk(id).crash_point = None;
        let others: Vec<NodeId> = self
            .committed_members()
            .ids()
            .filter(|&it| it != id)
            .collect();
        let Some(lagging) = self.sim.random().choice(others) else {
            return;
        };
        self.sim.crash(lagging);
        self.append_small_commands(id, &[1, 4]);
        self.sim.run_for(HEARTBEAT);
        let mut target = self.real_disk(id).end_of_log();
        self.append_small_commands(id, &[4, 12]);
        self.sim.run_for(HEARTBEAT * 2);
        if self.one_in(2) {
            self.compact_leaders_log();
            self.sim.run_for(HEARTBEAT * 2);
            let last = self.sim.disk(id).inspect(|stored| stored.log.before());
            target = self.real_disk(id).place_in_snapshot(last).unwrap_or(target);
        }
        let status = |sim: &Sim| {
            let node = sim.machines[&id].node.as_ref().filter(|_| sim.is_up(id));
            node.map(|node| node.shared.disk_status(sim.clock(id)))
        };
        // Skip a leader that has run into damaged data before. Its status may still report the
        // earlier repair, which the test would mistake for a repair of the new damage.
        if status(&self.sim).is_none_or(|disk| disk.failed_reads > 0) {
            return;
        }
        self.sim
            .act(format!("a file of server {} is damaged", id.0));
        self.sim.disk(id).mark_failed();
        let (dir, (file, offset)) = (self.real_disk(id).dir.clone(), target);
        dir.flip_bit(file, offset);
        self.start(lagging);
        if self.one_in(4) {
            self.call(id, Call::Backup);
        }
        let has_noticed = |sim: &Sim| sim.raft(id).is_some_and(|raft| raft.has_damage());
        let is_repaired = |sim: &Sim| status(sim).is_some_and(|disk| !disk.damaged);
        if self.sim.run_until(HEARTBEAT * 6, has_noticed)
            && self.sim.run_until(TIMEOUT * 2, is_repaired)
        {
            self.real_disk(id).has_had_damage = true;
            if !self.one_in(4) {
                self.sim.context.reaches(Reached::RestartAfterRepair, true);
                self.cause(Fault::Restart, id);
            }
        } else {
            // Undo the flip, because a node is not guaranteed to restart with unrepaired damage.
            dir.flip_bit(file, offset);
        }
    }
}
