//! Computes the expected members, their data directory IDs and the client sessions from the
//! committed entries alone. The simulator compares each node's state with the result.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use biglock::node::Reply;
use biglock::raft::{ClusterId, Log, Members, Payload, Raft, Registry};
use biglock::{Entry, NodeId, SessionReply, SessionRequest, Time};
use biglock_spec::invariants::{check_registry, check_voters, enforce, registry_after};

use super::Disk;

/// The history of committed memberships and registries, each keyed by the log index at which it
/// takes effect. A registry holds the cluster ID and the members' data directory IDs.
#[derive(Default)]
pub(super) struct Configurations {
    members: BTreeMap<u64, Members>,
    registries: BTreeMap<u64, Registry>,
    /// The log time of the last committed entry.
    time: Time,
    /// The nodes that were promoted by force. Unlike other voters, they may be missing from the
    /// registry, because a forced promotion does not wait for their data directory ID.
    pub(super) forced: BTreeSet<NodeId>,
    /// Set after a disaster recovery: the index of the entry that assigns the new cluster ID, and
    /// the ID itself.
    recovery: Option<(u64, ClusterId)>,
}

fn as_of<T>(all: &BTreeMap<u64, T>, index: u64) -> Option<&T> {
    all.range(..=index).next_back().map(|(_, value)| value)
}

impl Configurations {
    /// Records the memberships and registries in a recovered node's log. The whole log counts as
    /// committed, because no other node is left to overwrite it. Returns the new cluster ID.
    pub(super) fn recover(&mut self, log: &Log) -> ClusterId {
        for (index, entry) in log.iter() {
            if let Payload::Members(members) = &entry.payload {
                self.members.insert(index, members.clone());
            }
            let new = registry_after(as_of(&self.registries, index), entry);
            self.registries.extend(new.map(|new| (index, new)));
        }
        let last = log.last().index;
        let cluster = self.registries[&last].cluster;
        (self.recovery, self.time) = (Some((last, cluster)), log.last_time());
        cluster
    }

    /// Adds the next committed entry.
    pub(super) fn commit(&mut self, index: u64, entry: &Entry) {
        if self.recovery.is_some_and(|(last, _)| index <= last) {
            return;
        }
        assert!(
            self.time <= entry.time,
            "the log time decreases at entry {index}"
        );
        self.time = entry.time;
        if let Payload::Members(members) = &entry.payload {
            self.members.insert(index, members.clone());
        }
        let before = as_of(&self.registries, index);
        let Some(new) = registry_after(before, entry) else {
            return;
        };
        assert!(
            before.is_none_or(|before| before.cluster == new.cluster),
            "entry {index} changes the number of the cluster"
        );
        if let Some(members) = as_of(&self.members, index) {
            self.forced.retain(|id| !new.lists(*id));
            let mut allowed = new.clone();
            (allowed.folders).extend(self.forced.iter().map(|&id| (id, None)));
            enforce(check_voters(members, &allowed));
        }
        self.registries.insert(index, new);
    }

    /// Checks that the next committed entry adds no ID that an earlier registry has listed.
    pub(super) fn check_unused_ids(&self, index: u64, entry: &Entry) {
        let (Payload::Members(new), Some(old)) = (&entry.payload, as_of(&self.members, index))
        else {
            return;
        };
        for id in new.ids().filter(|&id| !old.contains(id)) {
            let mut earlier = self.registries.range(..index);
            assert!(
                !earlier.any(|(_, registry)| registry.lists(id)),
                "entry {index} adds {id}, the ID of a former member"
            );
        }
    }

    /// The latest committed membership.
    pub(super) fn members(&self) -> Option<&Members> {
        as_of(&self.members, u64::MAX)
    }

    /// Whether node `id` is missing from any registry that was ever committed.
    pub(super) fn ever_lacked(&self, id: NodeId) -> bool {
        self.registries.values().any(|registry| !registry.lists(id))
    }

    /// Checks that a node uses the membership that is in effect at its commit index, unless it has
    /// a newer, uncommitted one. This must hold even if the membership entry is no longer in
    /// memory.
    pub(super) fn check_members(&self, raft: &Raft) {
        let committed = as_of(&self.members, raft.commit());
        assert!(
            raft.members_since() > raft.commit()
                || committed.is_none_or(|members| members == raft.members()),
            "{} uses other members than its committed entries name",
            raft.id()
        );
    }

    /// Returns `registry` as a node should store it in its data directory. In a recovered cluster,
    /// the stored copy has the new cluster ID even if the registry dates from before the recovery.
    fn as_stored(&self, registry: Option<&Registry>) -> Option<Registry> {
        let mut copy = registry?.clone();
        copy.cluster = self.recovery.map_or(copy.cluster, |(_, cluster)| cluster);
        Some(copy)
    }

    /// Checks a node's in-memory registry, and the copy in its data directory, against the
    /// committed entries. The node must have finished restoring its snapshot.
    pub(super) fn check_registry(&self, raft: &Raft, disk: &Disk) {
        let (id, commit) = (raft.id(), raft.commit());
        let known = as_of(&self.registries, commit);
        // After a disaster recovery, a joining node may restart before it has received the entry
        // that assigns the new cluster ID. The node then loads the registry copy in its data
        // directory. That copy already has the new cluster ID, while the node's log still has the
        // old ID.
        let end = raft.log().last().index;
        let uses_copy = self.recovery.is_some_and(|(last, _)| end < last)
            && raft.registry() == self.as_stored(as_of(&self.registries, end)).as_ref();
        if !uses_copy {
            enforce(check_registry(raft, commit, known));
        }
        disk.inspect(|stored| {
            if let Some(identity) = stored.identity.as_ref().filter(|_| raft.is_durable()) {
                let (since, copy) = identity
                    .registry
                    .as_ref()
                    .map(|(at, copy)| (*at, copy))
                    .unzip();
                let right = as_of(&self.registries, commit.max(since.unwrap_or(0)));
                // A node may lack a stored copy of the registry as long as the registry does not
                // list its data directory. Such a node stores a copy only if its leader's requests
                // carry the cluster ID. Even a snapshot that contains the registry is not enough,
                // because the node may have lost its leader by the time the snapshot is durable.
                let is_own =
                    |registry: &Registry| registry.folders.get(&id) == Some(&Some(identity.folder));
                let is_unbound = copy.is_none() && !right.is_some_and(is_own);
                assert!(
                    copy == self.as_stored(right).as_ref() || is_unbound,
                    "the directory of {id} lacks the committed registry"
                );
            }
        });
    }
}

/// A reference model of the session table, keyed by the log index that opened each session. Unlike
/// the real table, it does not limit the number or size of sessions.
#[derive(Default)]
pub(super) struct SessionModel(BTreeMap<u64, Session>);

#[derive(Default)]
struct Session {
    used: Time,
    timeout: Duration,
    seen: u64,
    replies: BTreeMap<u64, SessionReply>,
}

impl SessionModel {
    /// Applies the next committed entry to the model, and checks the node's `reply` to it. The
    /// session ID that a client sees is the index of the opening entry plus `offset`.
    pub(super) fn check(&mut self, (index, offset): (u64, u64), entry: &Entry, reply: &Reply) {
        let (Payload::Session(request), Reply::Session(reply)) = (&entry.payload, reply) else {
            return;
        };
        self.0
            .retain(|_, open| entry.time <= open.used + open.timeout);
        let is_right = match **request {
            SessionRequest::Open { patience } => {
                let new = self.0.entry(index).or_default();
                (new.used, new.timeout) = (entry.time, patience);
                *reply
                    == SessionReply::Opened {
                        session: index + offset,
                    }
            }
            SessionRequest::Close { session } => match self.0.remove(&session) {
                Some(_) => *reply == SessionReply::Closed,
                None => *reply == SessionReply::Expired,
            },
            SessionRequest::Call {
                session,
                sequence,
                seen,
                ..
            } => match self.0.get_mut(&session) {
                Some(session) => {
                    (session.used, session.seen) = (entry.time, session.seen.max(seen));
                    let first = session
                        .replies
                        .entry(sequence)
                        .or_insert_with(|| reply.clone());
                    if sequence < session.seen {
                        *reply == SessionReply::Forgotten
                    } else {
                        matches!(reply, SessionReply::Done(_)) && reply == first
                    }
                }
                None => *reply == SessionReply::Expired,
            },
        };
        assert!(
            is_right,
            "the sessions answer {request:?} at entry {index} with {reply:?}"
        );
    }
}
