//! Nodes that refuse each other exchange introductions, so that both can name the reason.

use std::collections::BTreeMap;

use biglock_base::Time;

use super::state::{Introduced, differ};
use crate::{Body, Introduction, MAX_MEMBERS, Mismatch, NodeId, Raft, Registry, StepContext};

impl Raft {
    /// A quick test: if it is false, there are no [mismatches](Raft::mismatches).
    #[doc(hidden)]
    pub fn may_have_mismatches(&self) -> bool {
        !self.identities.introduced.is_empty()
    }

    /// The nodes that do not work together with this one, and why. A node that is silent or was
    /// replaced is not among them.
    pub fn mismatches(&self, now: Time) -> BTreeMap<NodeId, Mismatch> {
        let patience = self.settings.patience();
        let all = self.identities.introduced.iter();
        let all = all.filter(|(_, introduced)| now < introduced.at + patience);
        all.filter_map(|(&id, introduced)| Some((id, self.reported_mismatch(id, introduced)?)))
            .collect()
    }

    /// The mismatch with a node, unless it can be explained by one of the two catching up.
    fn reported_mismatch(&self, id: NodeId, introduced: &Introduced) -> Option<Mismatch> {
        let Introduced { its, at, since } = *introduced;
        let (mut why, registry) = (self.identities.mismatch(id, &its)?, self.registry());
        let joins = self.settings.members.is_empty();
        // A node that follows another leader is in the right cluster.
        if why.concerns_this_node() && self.leader().is_some_and(|leader| leader != id) {
            if self.may_share_cluster(&its) {
                return None;
            }
            why = Mismatch::OtherCluster;
        }
        // A new member passes through all earlier registries, also those from before a recovery.
        let fits = registry.is_some_and(|known| !differ(its.folder, known.folder(id)));
        let may_be_new = joins || (fits && self.members().contains(id));
        let may_pass = may_be_new && matches!(why, Mismatch::OtherCluster | Mismatch::NoMember);
        (!may_pass || at >= since + self.settings.election_timeout_max).then_some(why)
    }

    fn may_share_cluster(&self, its: &Introduction) -> bool {
        let is_same = |known: &Registry| !differ(its.cluster, Some(known.cluster));
        let joins = self.settings.members.is_empty();
        // Without a registry, only the requests of its leader name the cluster of this node.
        let named = self.leader().and_then(|id| self.identities.asked.get(&id));
        let is_named = named.is_some_and(|named| its.cluster == Some(*named));
        self.registry().map_or(joins || is_named, is_same)
    }

    /// Forgets what lagging members have objected to this node, which its leader accepts. Otherwise
    /// the objections would be reported as soon as the next election begins.
    pub(super) fn forget_refuted_mismatches(&mut self) {
        let mut introduced = std::mem::take(&mut self.identities.introduced);
        introduced.retain(|&id, Introduced { its, .. }| {
            let why = self.identities.mismatch(id, its);
            !(why.is_some_and(Mismatch::concerns_this_node) && self.may_share_cluster(its))
        });
        self.identities.introduced = introduced;
    }

    /// Whether this node finds no leader because of its data folder: it is not the known one, or
    /// does not fit those of so many voters that no majority is left.
    pub fn is_refused(&self, now: Time) -> bool {
        let all = self.mismatches(now);
        let members = self.members();
        let fit = members.voters().filter(|id| !all.contains_key(id)).count();
        all.values().any(|why| why.concerns_this_node())
            || (!all.is_empty() && fit < members.majority())
    }

    /// Tells another node who this one is.
    pub(super) fn introduce(&mut self, to: NodeId, asks: bool) {
        let registry = self.identities.registry();
        let its = Introduction {
            cluster: self.identities.cluster(),
            folder: self.identities.folder,
            member: registry.is_some_and(|registry| registry.folders.contains_key(&to)),
            yours: registry.and_then(|registry| registry.folder(to)),
            asks,
        };
        self.send(to, Body::Introduction(its));
    }

    pub(super) fn on_introduction(&mut self, at: StepContext, from: NodeId, its: Introduction) {
        if its.asks {
            self.introduce(from, false);
        }
        let known = self.identities.introduced.get(&from);
        let is_new = known.is_none();
        let recent = known.filter(|known| at.now < known.at + self.settings.patience());
        let introduced = Introduced {
            its,
            at: at.now,
            since: recent.map_or(at.now, |known| known.since),
        };
        match self.identities.mismatch(from, &its) {
            Some(_) if is_new && self.identities.introduced.len() >= MAX_MEMBERS => {}
            Some(_) => drop(self.identities.introduced.insert(from, introduced)),
            None => drop(self.identities.introduced.remove(&from)),
        }
        // A new node applies the identity that a recovered cluster had before its own one, so it
        // may name another cluster. The requests of this leader name the cluster, too, and a
        // registered node of another one refuses them. But without a registry, they name none.
        if its.cluster.is_none() || self.registry().is_some() {
            self.folder_told(at, from, its.folder);
        }
    }
}
