//! Reuses the ID of a removed member (the *predecessor*) for a node with an empty data directory
//! (the *successor*).
//!
//! The leader refuses such an ID, unless the storages are volatile or have no identity. Biglock's
//! other guards cannot make the reuse safe in every situation; see the header of `joining.rs` in
//! `biglock-raft`. The simulator's safety checks are not relaxed for the unsafe situations.
//! Instead, the simulated operator avoids them:
//!
//! - A successor is removed instead of restarted if, after a restart, it could campaign as its
//!   predecessor, or vote for a lagging node that mistakes it for the predecessor.
//! - While such a lagging node exists, a new successor must receive its first messages from the
//!   leader.
//! - A successor is promoted only once it has stored its predecessor's removal, so that the cluster
//!   never depends on a node that must not restart.
//! - An ID is not reused while a lagging node that would confuse the ID's two owners could have a
//!   long tail of uncommitted entries.
//!
//! These decisions use only the committed entries and the disks, never the guards under test.

use biglock::raft::{Body, Members, Payload, Raft, Registry};
use biglock::{NodeId, Position, Term};
use biglock_spec::invariants::registry_after;

use super::growth::ready_leader;
use super::{Swarm, TIMEOUT};
use crate::Sim;
use crate::goals::Reached;

/// The history of a reused node ID's previous owners, which have been removed from the cluster.
#[derive(Clone, Copy, Default)]
pub(super) struct Predecessor {
    /// The commit index when the node ID was reused. The new node can safely be restarted or
    /// promoted once it has stored the log up to this index.
    replaced_at: u64,
    /// A peer whose log reaches this index cannot mistake the new node for its predecessor. Such a
    /// peer knows either the ID of the predecessor's data directory, or that the predecessor was
    /// removed.
    distinct_from: u64,
    /// Whether the predecessor was ever a voter while it could be confused with the new node. The
    /// two can be told apart only if the predecessor's data directory is registered and the new
    /// node's directory has an identity too.
    voted_unregistered: bool,
    /// Like `voted_unregistered`, but true only if the predecessor had become a voter by promotion,
    /// rather than as an initial member.
    promoted_unregistered: bool,
    /// The latest term in which a predecessor has requested votes.
    campaigned_in: Term,
}

impl Swarm {
    /// Picks a removed node whose ID is safe to reuse, gives it an empty disk, and returns its ID.
    pub(super) fn reuse_an_id(&mut self) -> Option<NodeId> {
        let leader = ready_leader(&self.sim)?.id();
        let is_free = |id: &NodeId| self.sim.machines[id].boot > 0 && self.has_left(*id);
        let mut free: Vec<NodeId> = self.sim.ids().filter(is_free).collect();
        // Usually avoid wiping a lagging node. Its outdated view of the membership makes it more
        // useful as a peer that could confuse a new node with its predecessor.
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

    /// Collects the history of the nodes that previously used `id`, from the committed entries and
    /// the sent messages. `successor_has_identity` says whether the new node's data directory has
    /// an identity. If not, the registry cannot tell the new node from its predecessors.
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
        let (mut members, mut registry) = (&self.fleet.initial_members, None::<Registry>);
        let mut is_initial = true;
        let committed = &self.sim.context.checks.invariants.committed;
        for (index, entry) in committed.entries(1..=former.replaced_at) {
            registry = registry_after(registry.as_ref(), entry).or(registry);
            if let Payload::Members(new) = &entry.payload {
                members = new;
            }
            is_initial &= members.votes(id);
            let listing = registry.as_ref().filter(|it| it.lists(id));
            let identity = listing.and_then(|it| it.folders[&id]);
            if members.contains(id) && !(successor_has_identity && identity.is_some()) {
                former.distinct_from = index + 1;
                former.voted_unregistered |= members.votes(id);
                former.promoted_unregistered |= members.votes(id) && !is_initial;
            }
        }
        former
    }

    /// Whether this node's disk has the committed entries up to `index`.
    pub(super) fn has_stored(&self, id: NodeId, index: u64) -> bool {
        let term = self.sim.committed(index).map(|entry| entry.term);
        self.sim.disk(id).inspect(|stored| {
            index <= stored.log.before().index
                || term.is_some_and(|term| stored.log.contains(Position { term, index }))
        })
    }

    /// Returns the predecessor of `id` if the ID was reused, and the new node has not yet stored
    /// all entries that were committed before the reuse.
    fn replayed_predecessor(&self, id: NodeId) -> Option<Predecessor> {
        let former = self.fleet.predecessors.get(&id).copied();
        former.filter(|former| !self.has_stored(id, former.replaced_at))
    }

    /// Whether another node lags so far that it could mistake the new owner of `id` for the old
    /// one.
    fn is_confused_with(&self, id: NodeId, former: Predecessor) -> bool {
        // Do not exempt peers that have a reused ID themselves, because they can campaign too. A
        // peer that has stored its predecessor's removal takes that removal for its own, and may
        // campaign until it learns that the entry is committed.
        self.sim.ids().any(|other| {
            other != id
                && !self.fleet.offline.contains(&other)
                && !self.has_stored(other, former.distinct_from)
        })
    }

    /// Whether the new owner of `id`, if restarted now, could mistake itself for its predecessor
    /// and campaign before it hears from a leader.
    fn could_campaign_as(&self, id: NodeId, former: Predecessor) -> bool {
        let has_early_snapshot = |other| {
            let index = self.sim.disk(other).inspect(|it| it.log.before().index);
            (1..former.distinct_from).contains(&index)
        };
        // The node may get a snapshot from before `distinct_from`: either from another node, or
        // from its own on-disk state machine, which can take one right after the restart.
        let may_get_one =
            self.sim.disk(id).state.is_some() || self.sim.ids().any(has_early_snapshot);
        // A removed node may campaign until it learns that its removal is committed, and the new
        // node may take its predecessor's removal for its own. Such a candidate does not count its
        // own vote. But if it campaigns in the same term as the predecessor did, it could count
        // votes that were granted to the predecessor.
        let may_repeat_campaign =
            self.sim.disk(id).inspect(|it| it.hard_state.term) < former.campaigned_in;
        may_repeat_campaign
            || former.promoted_unregistered
            || (former.voted_unregistered && may_get_one)
    }

    /// Whether `id` is safe to promote. The quorum must not depend on a node that may never start
    /// again: one that is offline, or that has a reused ID and is still catching up.
    pub(super) fn may_promote(&self, id: NodeId) -> bool {
        !self.fleet.offline.contains(&id) && self.replayed_predecessor(id).is_none()
    }

    /// Whether the stopped node `id` must not be started. If its ID was reused and a restart would
    /// be unsafe, this also takes the node out of service.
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

    /// Temporarily blocks messages to `id` from everyone but the leader. Returns whether `id`
    /// answered an AppendEntries in that time.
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

    /// Records two reachability goals while a node with a reused ID is catching up:
    ///
    /// - The node itself uses an old configuration in which its predecessor is a voter.
    /// - The node is connected to a peer that uses such a configuration.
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
