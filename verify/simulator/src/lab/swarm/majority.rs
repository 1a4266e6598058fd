//! What the present faults leave of a cluster: the conditions under which it must make progress,
//! and under which its leader must stay.

use std::collections::BTreeSet;

use biglock::raft::Raft;
use biglock::{NodeId, Term};

use super::Swarm;
use super::disks::FOR_EVER;

impl Swarm {
    /// The rules of a node that runs, and whose disk neither hangs nor fails. It may be full.
    fn working(&self, id: NodeId) -> Option<&Raft> {
        let (raft, disk) = (self.sim.raft(id)?, self.sim.disk(id));
        let faults = disk.faults();
        let works = faults.stalled_until <= self.sim.now() && !faults.fails && !disk.has_failed();
        (works && !self.awaits_room(id)).then_some(raft)
    }

    /// The working nodes that exchange messages with this one in both directions, and that it knows
    /// by their present folders. It is among them if it works.
    fn neighbours<'a>(&'a self, of: &'a Raft) -> impl Iterator<Item = &'a Raft> {
        let network = &self.sim.context.network;
        let is_linked = |&id: &NodeId| network.reaches(of.id(), id) && network.reaches(id, of.id());
        let is_known = |raft: &&Raft| {
            let known = of
                .registry()
                .and_then(|registry| *registry.folders.get(&raft.id())?);
            known.is_none() || known == raft.folder()
        };
        let linked = self.sim.ids().filter(is_linked);
        linked.filter_map(|id| self.working(id)).filter(is_known)
    }

    /// Whether the neighbours of a node that `count` are a majority of its voters.
    fn has_majority(&self, of: &Raft, count: impl Fn(&Raft) -> bool) -> bool {
        let ids = self.neighbours(of).filter(|raft| count(raft)).map(Raft::id);
        of.members().are_majority(&ids.collect::<BTreeSet<_>>())
    }

    /// The working voters on which the leader can still rely, itself included.
    pub(super) fn quorum_of_leader(&self) -> Vec<NodeId> {
        let Some(leader) = self.sim.leader().and_then(|id| self.sim.raft(id)) else {
            return Vec::new();
        };
        let ids = self.neighbours(leader).map(Raft::id);
        ids.filter(|&id| leader.members().votes(id)).collect()
    }

    /// Whether this node could get the votes of a majority, if its log is up to date.
    pub(super) fn reaches_majority(&self, id: NodeId) -> bool {
        self.sim.raft(id).is_some_and(|raft| {
            let others = self.neighbours(raft).map(Raft::id);
            // A write from a time of slow disks may still run, and the vote waits for it.
            let others = others.filter(|id| !self.slowed.contains(id) || !self.sim.is_writing(*id));
            raft.members().are_majority(&others.chain([id]).collect())
        })
    }

    /// Whether the documentation promises progress: a working voter exchanges messages with a
    /// majority that works, and its log is up to date among them.
    pub(super) fn must_commit(&self) -> bool {
        let can_lead = |raft: &Raft| {
            raft.members().votes(raft.id())
                && !raft.is_removed()
                && self.neighbours(raft).any(|other| other.id() == raft.id())
                && self.has_majority(raft, |other| other.log().last() <= raft.log().last())
        };
        let mut working = self.sim.ids().filter_map(|id| self.working(id));
        self.settings_cover_faults() && working.any(can_lead)
    }

    /// Cut links need pre-vote and check-quorum. Slow disks need timeouts that grow.
    fn settings_cover_faults(&self) -> bool {
        let has_defaults = self.shared.pre_vote && self.shared.check_quorum;
        let mut machines = self.sim.machines.values();
        let timeouts_grow = machines.all(|machine| machine.features.ordered_succession);
        let is_slow = self.sim.ids().any(|id| self.is_slow(id));
        (has_defaults || (self.sim.context.network.cut.is_empty() && !self.has_outsider()))
            && (timeouts_grow || !is_slow)
    }

    /// Whether a node runs that takes itself for a voter, and has other members than another one.
    /// It may not know of its removal.
    fn has_outsider(&self) -> bool {
        let running = || self.sim.ids().filter_map(|id| self.sim.raft(id));
        let latest = running().max_by_key(|raft| raft.log().last());
        let is_outside =
            |raft: &Raft| latest.is_some_and(|latest| latest.members() != raft.members());
        running().any(|raft| raft.members().votes(raft.id()) && is_outside(raft))
    }

    /// Whether the refusal of a leader counts as soon as any other reply. Only that corrects wrong
    /// process checks. The reply of an earlier release waits for a probe, which takes a round trip.
    pub(super) fn refusals_are_prompt(&self) -> bool {
        let needs_probe = self.shared.identities && !self.shared.addresses_replies;
        self.sim.context.network.cut.is_empty() && !needs_probe
    }

    /// The leader that must stay for as long as the faults do not change: it works, a working
    /// majority follows it, and no election or change is under way.
    pub(super) fn steady_leadership(&self) -> Option<(NodeId, Term)> {
        let leader = self.working(self.sim.leader()?)?;
        let follows = |raft: &Raft| {
            (raft.term(), raft.leader()) == (leader.term(), Some(leader.id()))
                && raft.durable_log() >= leader.commit()
        };
        let is_settled = |id| {
            let rest = self
                .sim
                .disk(id)
                .faults()
                .stalled_until
                .since(self.sim.now());
            self.sim.term(id) <= leader.term()
                && !self.is_slow(id)
                && (rest.is_zero() || rest > FOR_EVER / 2)
        };
        let is_steady = self.shared.pre_vote
            && self.shared.check_quorum
            && leader.transferring_to().is_none()
            && !leader.lacks_first_commit()
            && leader.members_since() <= leader.commit()
            && leader.members().votes(leader.id())
            // A write from a time of slow disks may still run.
            && follows(leader)
            && self.has_majority(leader, follows)
            && self.sim.ids().all(is_settled)
            && !self.has_outsider()
            && (self.sim.context.wrong_checks.always_at.is_empty() || self.refusals_are_prompt());
        is_steady.then(|| (leader.id(), leader.term()))
    }
}
