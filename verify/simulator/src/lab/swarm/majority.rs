//! Sets up the precondition of [the liveness check](super::progress): a majority has no faults, and
//! the faults elsewhere no longer change. The test heals that majority itself, rather than trusting
//! the nodes to report their health.

use std::collections::BTreeSet;
use std::time::Duration;

use biglock::NodeId;
use biglock::raft::{Log, Members, Payload};

use super::Swarm;
use super::disks::FOR_EVER;
use crate::callers::Call;

pub(super) type Majority = BTreeSet<NodeId>;

impl Swarm {
    /// The members according to the committed entries.
    pub(super) fn committed_members(&self) -> Members {
        let mut first_lists = self.sim.machines.values().map(|it| &it.settings.members);
        let initial_members = first_lists.find(|members| !members.is_empty());
        let members = self
            .sim
            .context
            .checks
            .committed_members()
            .or(initial_members);
        members.expect("a cluster has members").clone()
    }

    /// Returns the committed configuration, and every later configuration that may still be
    /// committed.
    pub(super) fn possible_members(&self) -> Vec<Members> {
        let committed = self.sim.last_committed();
        let term = self.sim.committed(committed).map(|entry| entry.term);
        let mut all = vec![self.committed_members()];
        let mut search = |log: &Log| {
            for (_, entry) in log.iter_from(log.first().max(committed + 1)) {
                if let Payload::Members(members) = &entry.payload
                    && Some(entry.term) >= term
                {
                    all.push(members.clone());
                }
            }
        };
        for id in self.sim.ids() {
            self.sim.disk(id).inspect(|stored| search(&stored.log));
            if let Some(raft) = self.sim.raft(id) {
                search(raft.log());
            }
        }
        all
    }

    /// Chooses the nodes to heal. They form a majority in every configuration that
    /// `possible_members` returns. Usually the `victims` of faults are picked last, so that their
    /// faults persist, and a healthy leader is picked first.
    pub(super) fn choose_majority(&mut self, victims: &[NodeId]) -> Majority {
        let (mut order, leader) = (self.ids(), self.any_leader());
        self.sim.random().shuffle(&mut order);
        if !self.one_in(4) {
            order.sort_by_key(|id| (victims.contains(id), *id != leader));
        }
        let mut majority = Majority::new();
        if self.shared.guards && self.sim.last_committed() == 0 {
            // The first election needs all initial members.
            majority.extend(self.committed_members().ids());
        }
        for members in self.possible_members() {
            for &id in order.iter().filter(|&&id| members.votes(id)) {
                if !members.are_majority(&majority) {
                    majority.insert(id);
                }
            }
        }
        majority
    }

    /// Repairs the nodes in `majority` and the links between them. All other faults persist.
    pub(super) fn heal_only(&mut self, majority: &Majority) {
        let numbers: Vec<u64> = majority.iter().map(|id| id.0).collect();
        (self.sim).act(format!("{numbers:?} are healed; all other faults last"));
        for id in self.ids() {
            if majority.contains(&id) {
                self.heal_machine(id);
                (majority.iter()).for_each(|&to| self.sim.network().mend(id, to));
            } else if self.sim.now() < self.sim.disk(id).faults().stalled_until {
                self.stall(id, FOR_EVER);
            }
        }
    }

    /// Repairs all faults of one machine. A running node is restarted only if its disk has failed,
    /// the one case in which the manual requires a restart.
    fn heal_machine(&mut self, id: NodeId) {
        let disk = self.sim.disk(id).clone();
        if disk.has_failed() {
            self.sim.crash(id);
        }
        disk.repair();
        disk.limit(None);
        self.speed_up_disk(id, Duration::ZERO);
        self.end_accesses(id);
        self.sim.context.wrong_checks.always_at.remove(&id);
        self.start(id);
        self.machine(id).features.file_time = Some(self.up_to(&[1]));
        if disk.was_full() {
            // Request a snapshot, as the manual advises after freeing disk space. This ends the
            // node's backoff between snapshot attempts.
            self.call(id, Call::Snapshot);
        }
    }

    /// Whether both pre-vote and check-quorum are enabled. If either is off, a partly connected or
    /// removed node can disrupt the others, which is a documented limit.
    pub(super) fn resists_outsiders(&self) -> bool {
        self.shared.pre_vote && self.shared.check_quorum
    }

    /// Cuts all links of the nodes that are outside the majority, or have left the cluster.
    pub(super) fn disconnect_outsiders(&mut self, majority: &Majority) {
        let possible = self.possible_members();
        let is_member = |id: &NodeId| possible.iter().any(|members| members.contains(*id));
        let inside: Vec<NodeId> = majority.iter().copied().filter(is_member).collect();
        self.sim.partition(&[&inside]);
    }

    /// Whether messages pass in both directions.
    pub(super) fn are_linked(&self, one: NodeId, other: NodeId) -> bool {
        let network = &self.sim.context.network;
        one == other || (network.reaches(one, other) && network.reaches(other, one))
    }
}
