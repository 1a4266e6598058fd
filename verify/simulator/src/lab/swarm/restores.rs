//! Destroys a swarm test's cluster and restores it from a backup, while its clients keep running.

use biglock::raft::{Change, Settings, Snapshot};
use biglock::{NodeId, Stored, Term};

use super::{HEARTBEAT, Swarm, TIMEOUT};
use crate::Sim;
use crate::callers::Call;
use crate::former_member::FormerMember;
use crate::lab::kv::anything;

impl Swarm {
    /// Destroys and restores the cluster up to three times. Each restore uses either the latest
    /// backup or a random backup from this run. So a backup may be restored twice, or may come from
    /// a cluster that was itself restored.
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

    /// Gives all machines empty disks, and restores the backup on one machine. Most of the other
    /// machines then join the restored cluster as voters.
    fn replace_cluster(&mut self, backup: &Snapshot) {
        let (ids, first) = (self.ids(), self.any_node());
        for &id in &ids {
            self.sim.crash(id);
        }
        let returning = self.any_node();
        let settings = Settings::new(returning, self.machine(returning).settings.members.clone());
        let former_storage = self.sim.disk(returning).inspect(Stored::clone);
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
        if returning != first && !self.one_in(3) {
            self.add_former_member(first, settings, former_storage);
        }
        for id in ids.into_iter().filter(|&id| id != first) {
            if !self.one_in(6) {
                self.add_voter(first, id);
            }
        }
    }

    /// Simulates an operator's mistake: adds a node that still has its storage from before the
    /// restore. Then corrects the mistake by removing the node and giving it an empty disk.
    fn add_former_member(&mut self, leader: NodeId, settings: Settings, storage: Stored) {
        let (id, address) = (settings.id, String::new());
        self.sim.crash(id);
        (self.sim).act(format!("server {} starts with its former storage", id.0));
        let checks = &mut self.sim.context.checks;
        checks.has_foreign_nodes = true;
        let term = storage.hard_state.term;
        checks.invariants.cluster.add_foreign_term(term);
        self.machine(id).former_member =
            Some(FormerMember::start(self.sim.now(), settings, storage));
        self.commit_change(leader, Change::AddLearner { id, address });
        self.work_for(TIMEOUT * 2);
        self.machine(id).former_member = None;
        self.commit_change(leader, Change::Remove(id));
        let disk = self.new_disk();
        self.replace_disk(id, disk);
        self.start(id);
    }

    /// Retries a membership change until `leader`, which must be the only voter, has committed it.
    fn commit_change(&mut self, leader: NodeId, change: Change) {
        let (before, end) = (self.committed_members(), self.sim.now() + TIMEOUT * 30);
        while self.committed_members() == before {
            assert!(
                self.sim.now() < end,
                "a cluster of one does not commit {change:?}"
            );
            self.call(leader, Call::Change(change.clone()));
            self.sim.run_for(HEARTBEAT);
        }
    }

    pub(super) fn add_voter(&mut self, leader: NodeId, id: NodeId) {
        let address = String::new();
        self.change(Change::AddLearner { id, address });
        self.sim.run_until(HEARTBEAT * 10, |sim| {
            sim.raft(leader)
                .is_some_and(|raft| raft.learners_led().get(&id) == Some(&true))
        });
        self.change(Change::Promote(id));
    }
}
