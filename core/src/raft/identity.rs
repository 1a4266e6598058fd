//! The identity of a cluster and of the data folder of each member.
//!
//! A node that lost its data folder has forgotten its votes and the entries that it acknowledged. A
//! node with the folder of another cluster has those of another log. Neither may count as the
//! member whose number it has. The number and the address do not reveal them, so this is done:
//!
//! - Each data folder has a random number, the [`StorageId`].
//! - The [`Registry`] is replicated like the members: it has the folder of each member.
//! - Requests of candidates and leaders have an [`ExpectedIdentity`]: the cluster and the folder for which
//!   they are meant. **A node with another folder does not answer them.** So no vote and no
//!   acknowledgement of another folder exists.
//! - [Replies](super::reply_address) name the cluster, because they may go to a wrong address.
//! - A node that knows a committed registry refuses requests without an address. The registry is in
//!   the log of every later leader (5.4), so such a request comes from another cluster.
//!
//! This holds from the moment when all members have the registry in their log, some milliseconds
//! after the first election. Before that, a member without the registry may still count a vote of
//! an empty folder. A later voter is registered before it votes, see
//! [`is_registered`](Raft::is_registered).
//!
//! A refused request is answered with an [`Introduction`], so that both nodes can name the reason.
//! Introductions change nothing but the status, so a forged one can stop no node.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::reply_address::ReplyAddresses;
use super::{Body, MAX_MEMBERS, Members, Message, NodeId, Payload, Raft, StepContext};
use crate::Time;

/// The random number of a cluster. It is that of the data folder whose node first led it. Operators
/// do not choose it, unlike the cluster number of a transport. If most members are lost, the
/// cluster of the survivor gets a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub u64);

/// The random number of a data folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StorageId(pub u64);

impl StorageId {
    /// In place of the number of a folder that has lost acknowledged entries. No folder has it, so
    /// its node is refused until it is removed and added again.
    pub const LOST: StorageId = StorageId(0);
}

/// The identity of a cluster, as its log contains it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Registry {
    /// The cluster.
    pub cluster: ClusterId,
    /// The data folder of each member. `None` if its storage has no number. A member that is
    /// missing has not told its folder yet.
    pub folders: BTreeMap<NodeId, Option<StorageId>>,
}

impl Registry {
    /// This registry without the nodes that are not members. `None` if all are.
    pub(crate) fn limited_to(&self, members: &Members) -> Option<Registry> {
        let mut limited = self.clone();
        limited.folders.retain(|id, _| members.contains(*id));
        (limited != *self).then_some(limited)
    }

    pub(super) fn folder(&self, id: NodeId) -> Option<StorageId> {
        self.folders.get(&id).copied().flatten()
    }
}

/// A registry, and the index of the entry that set it.
pub type RegistryAt = (u64, Registry);

/// The identity that a data folder contains.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Identity {
    /// The folder.
    pub folder: StorageId,
    /// The latest registry that the node knew to be committed. A copy of what the log or the
    /// snapshot contains, because a node may vote before it has restored its snapshot.
    pub registry: Option<RegistryAt>,
}

/// The cluster and the data folder that a request is meant for. What is unknown matches everything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ExpectedIdentity {
    /// The cluster of the sender.
    pub cluster: Option<ClusterId>,
    /// The data folder by which the sender knows the receiver.
    pub folder: Option<StorageId>,
}

/// What a node tells another one about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Introduction {
    /// Its cluster, if it knows that its registry is committed.
    pub cluster: Option<ClusterId>,
    /// Its data folder.
    pub folder: Option<StorageId>,
    /// Whether the receiver is in its registry.
    pub member: bool,
    /// The data folder by which it knows the receiver.
    pub yours: Option<StorageId>,
    /// Whether the receiver should introduce itself, too.
    pub asks: bool,
}

/// Why two nodes do not work together, as one of them sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Mismatch {
    /// The other node belongs to another cluster.
    OtherCluster,
    /// The other node has another data folder than the one with which it became a member.
    OtherFolder,
    /// The other node has lost entries that it had acknowledged.
    OtherLost,
    /// The other node knows this one by another data folder.
    ThisFolder,
    /// The other node knows that this one has lost entries that it had acknowledged.
    ThisLost,
    /// The other node belongs to a cluster, and this one is no member of it.
    NoMember,
}

impl Mismatch {
    /// Whether the data folder of the node that sees the mismatch is the wrong one.
    pub fn concerns_this_node(self) -> bool {
        match self {
            Mismatch::ThisFolder | Mismatch::ThisLost | Mismatch::NoMember => true,
            Mismatch::OtherCluster | Mismatch::OtherFolder | Mismatch::OtherLost => false,
        }
    }
}

/// Completes a sentence about the other node.
impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Mismatch::OtherCluster => "belongs to another cluster",
            Mismatch::OtherFolder => {
                "has another data folder than the one with which it became a member"
            }
            Mismatch::OtherLost => {
                "has lost entries that it had acknowledged, as with an old copy of its data folder"
            }
            Mismatch::ThisFolder => "knows this node by another data folder",
            Mismatch::ThisLost => {
                "knows that this node has lost entries that it had acknowledged, as with an old \
                 copy of its data folder"
            }
            Mismatch::NoMember => "belongs to a cluster of which this node is no member",
        })
    }
}

/// What a node knows about identities.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct Identities {
    /// The folder of this node.
    pub(super) folder: Option<StorageId>,
    /// The latest registry that is known to be committed.
    committed: Option<RegistryAt>,
    /// Later ones in the log.
    logged: VecDeque<RegistryAt>,
    /// Whether the folder lacks the committed one.
    unwritten: bool,
    /// The registry of the applied state, while a snapshot is restored.
    applied: Option<RegistryAt>,
    /// The nodes that do not match.
    introduced: BTreeMap<NodeId, Introduced>,
    pub(super) replies: ReplyAddresses,
}

/// The latest introduction of a node that does not match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Introduced {
    its: Introduction,
    /// When it arrived.
    at: Time,
    /// When the first one of this mismatch arrived.
    since: Time,
}

impl Identities {
    /// The identity that a storage contains.
    pub(super) fn loaded(stored: Option<Identity>) -> Identities {
        let (folder, committed) = match stored {
            Some(Identity { folder, registry }) => (Some(folder), registry),
            None => (None, None),
        };
        Identities {
            folder,
            committed,
            ..Identities::default()
        }
    }

    /// The latest registry in the log, "regardless of whether the entry is committed", as for the
    /// members.
    pub(super) fn registry(&self) -> Option<&Registry> {
        let latest = self.logged.back().or(self.committed.as_ref());
        latest.map(|(_, registry)| registry)
    }

    pub(super) fn cluster(&self) -> Option<ClusterId> {
        Some(self.committed.as_ref()?.1.cluster)
    }

    /// Records a new entry of the log. Removed members lose their folder, so they may return with
    /// another one.
    pub(super) fn add_entry(&mut self, index: u64, payload: &Payload) {
        let new = match payload {
            Payload::Registry(registry) => Some((**registry).clone()),
            Payload::Members(members) => self.registry().and_then(|r| r.limited_to(members)),
            _ => return,
        };
        let since = self.committed.as_ref().map_or(0, |(since, _)| *since);
        if let Some(new) = new.filter(|_| index > since) {
            self.logged.push_back((index, new));
        }
    }

    /// Records that the log was truncated at this index.
    pub(super) fn truncate(&mut self, index: u64) {
        self.logged.retain(|(since, _)| *since < index);
    }

    /// Records the commit index. Returns whether the folder needs a new copy.
    fn commit(&mut self, commit: u64) -> bool {
        let mut changed = false;
        while self
            .logged
            .front()
            .is_some_and(|(since, _)| *since <= commit)
        {
            self.committed = self.logged.pop_front();
            changed = true;
        }
        self.unwritten |= changed && self.folder.is_some();
        changed && self.unwritten
    }

    /// The copy for the next write, if it has changed.
    pub(super) fn take_unwritten(&mut self) -> Option<RegistryAt> {
        let unwritten = std::mem::take(&mut self.unwritten);
        self.committed.clone().filter(|_| unwritten)
    }

    /// Whether a request with this address is meant for this node, whose number is `me`. A
    /// registered folder belongs to one cluster. Before it is registered, the node may lag behind
    /// the entry with which its cluster [recovered](ClusterId) under another number.
    fn accepts(&self, me: NodeId, to: &ExpectedIdentity) -> bool {
        let registry = self.committed.as_ref().map(|(_, registry)| registry);
        let known = registry.and_then(|registry| registry.folder(me));
        match to.folder.zip(self.folder) {
            Some((meant, own)) if meant != own => false,
            Some((_, own)) if known != Some(own) => true,
            _ => !differ(to.cluster, self.cluster()),
        }
    }

    fn mismatch(&self, id: NodeId, its: &Introduction) -> Option<Mismatch> {
        let known = self.registry().and_then(|registry| registry.folder(id));
        let lost = Some(StorageId::LOST);
        if differ(its.cluster, self.cluster()) {
            Some(Mismatch::OtherCluster)
        } else if differ(its.folder, known) {
            Some(match known == lost {
                true => Mismatch::OtherLost,
                false => Mismatch::OtherFolder,
            })
        } else if differ(its.yours, self.folder) {
            Some(match its.yours == lost {
                true => Mismatch::ThisLost,
                false => Mismatch::ThisFolder,
            })
        } else if its.cluster.is_some() && !its.member && self.cluster().is_none() {
            Some(Mismatch::NoMember)
        } else {
            None
        }
    }
}

/// Whether both are known and different.
fn differ<T: PartialEq>(one: Option<T>, other: Option<T>) -> bool {
    one.is_some() && other.is_some() && one != other
}

impl Raft {
    /// A quick test: if it is false, there are no [mismatches](Raft::mismatches).
    pub(crate) fn may_have_mismatches(&self) -> bool {
        !self.identities.introduced.is_empty()
    }

    /// The data folder of this node, if its storage has a number.
    pub fn folder(&self) -> Option<StorageId> {
        self.identities.folder
    }

    /// The identity of the cluster according to the log, whether it is committed or not.
    pub fn registry(&self) -> Option<&Registry> {
        self.identities.registry()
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
            let is_same = |known: &Registry| !differ(its.cluster, Some(known.cluster));
            if registry.map_or(joins, is_same) {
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

    /// Whether this node finds no leader because of its data folder: it is not the known one, or
    /// does not fit those of so many voters that no majority is left.
    pub fn is_refused(&self, now: Time) -> bool {
        let all = self.mismatches(now);
        let members = self.members();
        let fit = members.voters().filter(|id| !all.contains_key(id)).count();
        all.values().any(|why| why.concerns_this_node())
            || (!all.is_empty() && fit < members.majority())
    }

    /// Records the registry of the applied state. After a snapshot, the log does not have it. Call
    /// it before [`set_applied`](Raft::set_applied).
    pub fn applied_registry(&mut self, applied: Option<&RegistryAt>) {
        if !self.knows_registry() {
            self.identities.applied = applied.cloned();
        }
        let known = self.identities.committed.as_ref();
        let known = known.map_or(0, |(since, _)| *since);
        if let Some(applied) = applied.filter(|(since, _)| *since > known) {
            let since = applied.0;
            self.identities.committed = Some(applied.clone());
            self.identities.logged.retain(|(later, _)| *later > since);
            self.identities.unwritten = self.identities.folder.is_some();
            if self.identities.unwritten {
                self.durability.registry_changed();
            }
        }
    }

    /// Derives the registries again from that of a restored snapshot. Until now, the changes of the
    /// members after the snapshot were applied to an earlier one, and the folder may have a copy of
    /// the result.
    pub(super) fn rebuild_registry(&mut self) {
        let Some(restored) = self.identities.applied.take() else {
            return;
        };
        let mut rebuilt = Identities {
            committed: Some(restored),
            ..Identities::default()
        };
        for (index, entry) in self.log.iter_from(self.applied + 1) {
            rebuilt.add_entry(index, &entry.payload);
        }
        let known = &mut self.identities;
        // After a restart, the copy may be later than the commit index.
        let copied = known.committed.as_ref().map_or(0, |(since, _)| *since);
        rebuilt.commit(self.commit.max(copied));
        if known.committed != rebuilt.committed && known.folder.is_some() {
            known.unwritten = true;
            self.durability.registry_changed();
        }
        (known.committed, known.logged) = (rebuilt.committed, rebuilt.logged);
    }

    /// Whether this node has joined, and its number in the log may still mean a former member with
    /// another folder. It must not cast that member's vote for itself.
    pub(super) fn may_replace_member(&self) -> bool {
        let Some(own) = self.folder().filter(|_| self.settings.members.is_empty()) else {
            return false;
        };
        let known = self.registry().and_then(|it| it.folder(self.id()));
        known.map_or(!self.knows_registry(), |known| known != own)
    }

    /// Records that the commit index has advanced. The folder gets a copy of a new registry.
    pub(super) fn commit_registry(&mut self) {
        if self.identities.commit(self.commit) {
            self.durability.registry_changed();
        }
    }

    /// Whether a learner may vote as far as its folder is concerned: the entry with its folder must
    /// precede the one that lets it vote. Then every node that counts its vote knows its folder.
    pub(super) fn is_registered(&self, id: NodeId) -> bool {
        let registry = self.identities.registry();
        registry.is_none_or(|registry| registry.folders.contains_key(&id))
    }

    /// Adds the address to a message, if this node knows it. Release 0.1.0 cannot decode it, but a
    /// node knows the address only after the receiver has told it.
    pub(super) fn address(&self, mut message: Message) -> Message {
        let to = match &message.body {
            body if body.is_reply() => self.reply_address(message.to),
            body if body.needs_address() => self.request_address(message.to),
            _ => return message,
        };
        if to.cluster.is_some() || to.folder.is_some() {
            let request = Box::new(message.body);
            message.body = Body::Addressed { to, request };
        }
        message
    }

    fn request_address(&self, to: NodeId) -> ExpectedIdentity {
        let registry = self.identities.registry();
        let registered = registry.and_then(|registry| registry.folder(to));
        ExpectedIdentity {
            cluster: registry.map(|registry| registry.cluster),
            folder: registered.or(self.told_folder(to)),
        }
    }

    /// Whether this may be a message for another data folder.
    pub(super) fn refuses_address(&self, message: &Message) -> bool {
        match &message.body {
            body if body.is_reply() => !self.accepts_reply(message),
            Body::Addressed { to, .. } => !self.identities.accepts(self.settings.id, to),
            body => body.needs_address() && self.identities.cluster().is_some(),
        }
    }

    /// Checks which node a message is meant for. Returns the message if this node handles it. This
    /// comes before anything else: not even the term of another cluster has a meaning here.
    pub(super) fn admit(&mut self, at: StepContext, mut message: Message) -> Option<Message> {
        let from = message.from;
        match message.body {
            Body::Introduction(its) => {
                self.on_introduction(at, from, its);
                None
            }
            ref body if body.is_reply() => {
                let reply = self.admit_reply(message)?;
                // Only a node that accepts the requests of this one replies.
                self.identities.introduced.remove(&from);
                Some(reply)
            }
            Body::ReadIndex { read } if self.answers_identity(from, read) => None,
            Body::Addressed { to, request } if self.identities.accepts(self.settings.id, &to) => {
                self.identities.introduced.remove(&from);
                self.record_request(from, to.cluster);
                message.body = *request;
                Some(message)
            }
            Body::Addressed { .. } => {
                self.introduce(from, true);
                None
            }
            ref body if body.needs_address() && self.identities.cluster().is_some() => {
                self.introduce(from, true);
                None
            }
            _ => {
                self.record_request(from, None);
                self.identities.introduced.remove(&from);
                Some(message)
            }
        }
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

    fn on_introduction(&mut self, at: StepContext, from: NodeId, its: Introduction) {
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
        // A new node applies the identity that a recovered cluster had before its own one, so it may
        // name another cluster. The requests of this leader name the cluster, too, and a registered
        // node of another one refuses them. But without a registry, they name none.
        if its.cluster.is_none() || self.registry().is_some() {
            self.folder_told(at, from, its.folder);
        }
    }
}
