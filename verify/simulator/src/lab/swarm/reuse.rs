//! Gives the ID of a removed member to a node with an empty data directory, its *successor*.
//!
//! Biglock's guards cannot make that safe in every situation; see "Replace a node" in
//! `docs/operations.md`. No check tolerates the resulting harm. Instead, the simulated operator
//! avoids the documented situations:
//!
//! - A successor does not restart while it could campaign as its predecessor, or vote for a lagging
//!   node that confuses the two. It is removed instead.
//! - While such a lagging node exists, an empty successor hears from the leader before anyone else.
//! - A successor is promoted only once it has stored its predecessor's removal, so that the cluster
//!   never depends on a node that must not restart.
//! - An ID is not reused while such a lagging node could have a long uncommitted tail.
//!
//! These decisions use only the committed entries and the disks, never the guards under test.

use biglock::raft::{Body, Members, Payload, Raft, Registry};
use biglock::{NodeId, Position, Term};
use biglock_spec::invariants::registry_after;

use super::growth::ready_leader;
use super::{Swarm, TIMEOUT};
use crate::Sim;
use crate::goals::Reached;

/// What the committed entries say about the former members with one node ID.
#[derive(Clone, Copy, Default)]
pub(super) struct Predecessor {
    /// The commit index when the ID was reused. A successor with this entry needs no guard.
    replaced_at: u64,
    /// A log that reaches this index tells the successor from the predecessor, because it has
    /// either the predecessor's directory identity or its removal.
    distinct_from: u64,
    /// Whether the predecessor was a voter at an index where nothing tells the two apart.
    voted_unregistered: bool,
    /// Whether it was such a voter after a promotion, and not only as an initial member.
    promoted_unregistered: bool,
    /// The latest term in which a predecessor has requested votes.
    campaigned_in: Term,
}

impl Swarm {
    /// Gives a removed node an empty disk, if there is one whose ID may be reused.
    pub(super) fn reuse_an_id(&mut self) -> Option<NodeId> {
        let leader = ready_leader(&self.sim)?.id();
        let is_free = |id: &NodeId| self.sim.machines[id].boot > 0 && self.has_left(*id);
        let mut free: Vec<NodeId> = self.sim.ids().filter(is_free).collect();
        // A lagging node is more useful as one that remembers former members.
        let keeps_lagging = !self.one_in(3);
        free.retain(|id| *id != leader && !(keeps_lagging && self.fleet.lagging.contains(id)));
        let any = self.sim.random().choice(&free)?;
        let id = self.choose(&[free[0], *any]);
        let disk = self.new_disk();
        let former = self.predecessor(id, disk.inspect(|stored| stored.identity.is_some()));
        let may_have_long_tail = |other: NodeId| {
            let stored = self.sim.disk(other).inspect(|stored| stored.log.last());
            let last = self.sim.raft(other).map_or(stored, |it| it.log().last());
            let is_long = last.index.max(stored.index) >= former.replaced_at;
            (is_long || self.sim.leads(other)) && !self.has_stored(other, former.replaced_at)
        };
        if self.is_confused_with(id, former) && self.sim.ids().any(may_have_long_tail) {
            return None;
        }
        self.sim.crash(id);
        self.replace_disk(id, disk);
        self.machine(id).settings.members = Members::default();
        self.fleet.predecessors.insert(id, former);
        self.sim.context.reaches(Reached::Replacement, true);
        Some(id)
    }

    /// Replays the committed entries. A successor without an identity cannot use the registry.
    fn predecessor(&self, id: NodeId, successor_has_identity: bool) -> Predecessor {
        let sent = self
            .sim
            .context
            .sent
            .iter()
            .flatten()
            .map(|(_, message)| message);
        let requests =
            sent.filter(|it| it.from == id && matches!(it.body.inner(), Body::RequestVote { .. }));
        let earlier = self.fleet.predecessors.get(&id).map(|it| it.campaigned_in);
        let mut former = Predecessor {
            campaigned_in: requests
                .map(|it| it.term)
                .chain(earlier)
                .max()
                .unwrap_or_default(),
            replaced_at: self.sim.last_committed(),
            ..Predecessor::default()
        };
        let (mut members, mut registry) = (&self.fleet.founders, None::<Registry>);
        let mut is_initial = true;
        let committed = &self.sim.context.checks.invariants.committed;
        for (index, entry) in committed.entries(1..=former.replaced_at) {
            registry = registry_after(registry.as_ref(), entry).or(registry);
            if let Payload::Members(new) = &entry.payload {
                members = new;
            }
            is_initial &= members.votes(id);
            let identity = registry.as_ref().and_then(|it| *it.folders.get(&id)?);
            if members.contains(id) && !(successor_has_identity && identity.is_some()) {
                former.distinct_from = index + 1;
                former.voted_unregistered |= members.votes(id);
                former.promoted_unregistered |= members.votes(id) && !is_initial;
            }
        }
        former
    }

    /// Whether this node's disk has the committed entries up to `index`.
    fn has_stored(&self, id: NodeId, index: u64) -> bool {
        let term = self.sim.committed(index).map(|entry| entry.term);
        self.sim.disk(id).inspect(|stored| {
            index <= stored.log.before().index
                || term.is_some_and(|term| stored.log.contains(Position { term, index }))
        })
    }

    /// The predecessor of a node that still lacks entries from before its ID was reused.
    fn replayed_predecessor(&self, id: NodeId) -> Option<Predecessor> {
        let former = self.fleet.predecessors.get(&id).copied();
        former.filter(|former| !self.has_stored(id, former.replaced_at))
    }

    /// Whether another node lags so far that it could take the successor `id` for its predecessor.
    fn is_confused_with(&self, id: NodeId, former: Predecessor) -> bool {
        // This includes other successors. Once one has its predecessor's removal, it may campaign
        // like any node that does not know its removal to be committed.
        self.sim.ids().any(|other| {
            other != id
                && !self.fleet.offline.contains(&other)
                && !self.has_stored(other, former.distinct_from)
        })
    }

    /// Whether the successor `id` could campaign as its predecessor until it hears from a leader.
    fn could_campaign_as(&self, id: NodeId, former: Predecessor) -> bool {
        let has_early_snapshot = |other| {
            let index = self.sim.disk(other).inspect(|it| it.log.before().index);
            (1..former.distinct_from).contains(&index)
        };
        // An on-disk state machine can take such a snapshot right after the restart.
        let may_get_one =
            self.sim.disk(id).state.is_some() || self.sim.ids().any(has_early_snapshot);
        // A node campaigns until it knows that its removal is committed, even if that removal was
        // its predecessor's. It does not count its own vote then, but it could count votes
        // that were granted to the predecessor in the same term.
        let may_repeat_campaign =
            self.sim.disk(id).inspect(|it| it.hard_state.term) < former.campaigned_in;
        may_repeat_campaign
            || former.promoted_unregistered
            || (former.voted_unregistered && may_get_one)
    }

    /// False for a node that may never start again, which the cluster must not need as a voter.
    pub(super) fn may_promote(&self, id: NodeId) -> bool {
        !self.fleet.offline.contains(&id) && self.replayed_predecessor(id).is_none()
    }

    /// Whether a node that is down stays down. Takes a successor offline if its start is unsafe.
    pub(super) fn stays_offline(&mut self, id: NodeId) -> bool {
        if let Some(former) = self.replayed_predecessor(id)
            && (self.could_campaign_as(id, former) || self.is_confused_with(id, former))
        {
            self.fleet.offline.insert(id);
        }
        self.fleet.offline.contains(&id)
    }

    /// Starts a node with an empty disk for the first time.
    pub(super) fn start_joiner(&mut self, id: NodeId) {
        if self.sim.is_up(id) || self.fleet.offline.contains(&id) {
            return;
        }
        self.boot(id);
        if let Some(former) = self.replayed_predecessor(id)
            && self.is_confused_with(id, former)
            && !self.hears_leader_first(id)
        {
            self.sim.crash(id);
            self.fleet.offline.insert(id);
        }
    }

    /// Lets only the leader reach this node. Returns whether it answered an AppendEntries in time.
    fn hears_leader_first(&mut self, id: NodeId) -> bool {
        let Some(leader) = ready_leader(&self.sim).map(Raft::id) else {
            return false;
        };
        let cut = self.sim.network().cut.clone();
        for other in self.ids().into_iter().filter(|&other| other != leader) {
            self.sim.network().cut(other, id);
        }
        let earlier = self.sim.context.sent.as_ref().map_or(0, Vec::len);
        let has_answered = self.sim.run_until(TIMEOUT / 2, |sim| {
            let mut sent = sim.context.sent.iter().flat_map(|all| &all[earlier..]);
            sent.any(|(_, it)| it.from == id && matches!(it.body.inner(), Body::AppendReply { .. }))
        });
        self.sim.network().cut = cut;
        has_answered
    }

    /// Records whether a successor is stuck in a configuration in which its predecessor votes.
    pub(super) fn note_old_configuration(&mut self, id: NodeId) {
        let Some((former, raft)) = self.replayed_predecessor(id).zip(self.sim.raft(id)) else {
            return;
        };
        let counts_it = |sim: &Sim, at| sim.raft(at).is_some_and(|it| it.members().votes(id));
        let is_voter = raft.members().votes(id) && raft.log().last().index < former.distinct_from;
        let is_wanted = self
            .sim
            .ids()
            .any(|other| other != id && self.are_linked(id, other) && counts_it(&self.sim, other));
        let context = &mut self.sim.context;
        context.reaches(Reached::ReusedIdInOldConfiguration, is_voter);
        context.reaches(Reached::ReusedIdMeetsLaggingNode, is_wanted);
    }
}
