//! The cluster is lost and restored from a backup, while its clients continue.

use biglock::raft::{Change, Snapshot};
use biglock::{NodeId, Term};

use super::{HEARTBEAT, Swarm, TIMEOUT};
use crate::Sim;
use crate::callers::Call;
use crate::lab::kv::anything;

impl Swarm {
    /// Loses the cluster up to three times. The next one begins with the latest backup, or with any
    /// of this run: one that was restored before, or one of a restored cluster.
    pub(super) fn restore_backups(&mut self) {
        let mut backups = Vec::new();
        for _ in 0..self.choose(&[1, 1, 2, 3]) {
            self.take_backup();
            self.add_brief_clients();
            self.cause_faults(3);
            backups.append(&mut self.sim.context.checks.backups);
            let Some(latest) = backups.last().cloned() else {
                return;
            };
            let any = self.choose(&backups);
            let backup = self.choose(&[latest, any]);
            self.replace_cluster(&backup);
        }
    }

    /// Requests a backup, and waits for it. Faults may prevent it.
    fn take_backup(&mut self) {
        let before = self.sim.context.checks.backups.len();
        let is_taken = |sim: &Sim| sim.context.checks.backups.len() > before;
        for _ in 0..3 {
            let (leader, any) = (self.any_leader(), self.any_node());
            let id = self.choose(&[leader, any]);
            self.call(id, Call::Backup);
            if self.sim.run_until(TIMEOUT, is_taken) {
                return;
            }
            self.repair();
        }
    }

    /// Adds clients that open their sessions soon, and end after a few commands.
    fn add_brief_clients(&mut self) {
        for _ in 0..3 {
            let mut plan = anything().thinking(self.up_to(&[40, 200]));
            let mut commands = plan.commands;
            plan.commands = Box::new(move |random, nth| commands(random, nth).filter(|_| nth < 8));
            self.sim.add_client(plan.reading_off_log(0.0));
        }
    }

    /// Gives all machines empty disks, restores the backup on one, and adds most of the others.
    fn replace_cluster(&mut self, backup: &Snapshot) {
        let (ids, first) = (self.ids(), self.any_node());
        for &id in &ids {
            self.sim.crash(id);
        }
        for &id in &ids {
            let disk = self.new_disk();
            self.replace_disk(id, disk);
        }
        let above = self.choose(&[
            Term(0),
            self.sim.context.checks.invariants.latest_led,
            Term(1 << 40),
        ]);
        self.sim.restore(backup, first, above);
        self.repair();
        self.add_brief_clients();
        self.sim.run_until(TIMEOUT * 2, |sim| sim.leads(first));
        self.work_for(HEARTBEAT * 2);
        for id in ids.into_iter().filter(|&id| id != first) {
            if !self.one_in(6) {
                self.add_voter(first, id);
            }
        }
    }

    fn add_voter(&mut self, leader: NodeId, id: NodeId) {
        let address = String::new();
        self.change(Change::AddLearner { id, address });
        self.sim.run_until(HEARTBEAT * 10, |sim| {
            sim.raft(leader)
                .is_some_and(|raft| raft.learners_led().get(&id) == Some(&true))
        });
        self.change(Change::Promote(id));
    }
}
