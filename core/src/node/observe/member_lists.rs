//! Warns if the nodes of a cluster were first started with different lists of initial members.
//!
//! No log entry lists the initial members. Until the first membership change, each node therefore
//! computes majorities from its own list, and two disjoint majorities can acknowledge conflicting
//! writes. The node only warns, because adopting other members after a false alarm would change its
//! quorum. Any membership change repairs the cluster, because it logs the leader's whole list.
//!
//! The best evidence is the registry, which names all members and survives snapshots and restarts.
//! A cluster has none if its storages have no identity, or a member has never run. A difference
//! then shows only when a node leads or campaigns that another node's list lacks. A node that lists
//! only itself and starts alone is a valid cluster, so it cannot tell at all.

use std::fmt;

use crate::Time;
use crate::raft::{Body, Members, Message, NodeId, Raft, Registry, Term, VoteResult};

/// Evidence that the lists differ. It does not show which of the lists the operator intended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListConflict {
    /// A leader counts the given node as a member, but this node does not.
    Unlisted(NodeId),
    /// This node counts the given node as a member, but a leader did not.
    Unregistered(NodeId),
    /// The given node's initial members lack this node.
    ExcludedBy(NodeId),
    /// This node was started as joining, but a leader counts it as an initial member.
    NeverAdded,
}

impl fmt::Display for ListConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the initial member lists differ: ")?;
        match self {
            ListConflict::Unlisted(id) => write!(f, "this node's list lacks {id}"),
            ListConflict::Unregistered(id) => write!(f, "a leader's list lacks {id}"),
            ListConflict::ExcludedBy(id) => write!(f, "the list of {id} lacks this node"),
            ListConflict::NeverAdded => f.write_str(
                "this node was started to join (`--join`, `Config::joining`) and knows no members, \
                 although a leader lists it as an initial member",
            ),
        }?;
        f.write_str(match self {
            ListConflict::NeverAdded => ". It cannot take over if the leader fails",
            _ => ". Two majorities can form and lose acknowledged writes",
        })?;
        f.write_str(
            ". Editing `--peers` or `Config::members` does not repair this. Keep all data \
             directories, and compare the status of all nodes. If they have different leaders, \
             the data may have diverged: copy any data that is only in memory, stop all nodes, and \
             see `biglock recover --help`. Otherwise transfer leadership to a node that shows the \
             right members, and move that node to its present address (`biglock members move`, \
             `Node::move_member`), which replicates its list. Then configure that list on all its \
             members",
        )
    }
}

/// Looks for a [`ListConflict`], and reports the first one after each start.
#[derive(Default)]
pub(super) struct ListWatch {
    /// The indexes of the registry and of the configuration that were compared last.
    compared: (u64, u64),
    leader: Option<UnlistedLeader>,
    found: Option<ListConflict>,
    is_reported: bool,
}

/// A leader that is not among this node's members. That is normal while the node catches up.
struct UnlistedLeader {
    term: Term,
    /// The highest index that the leader mentioned before `due`. In a correct cluster, a node that
    /// has committed this index has a configuration from the log. The target stops rising at `due`,
    /// because the follower of a busy leader is always a little behind.
    target: u64,
    /// The earliest time for a warning.
    due: Time,
    last_heard: Time,
}

impl ListWatch {
    /// Inspects an incoming message before the protocol handles it.
    pub(super) fn receives(&mut self, raft: &Raft, now: Time, message: &Message) {
        match message.body.inner() {
            Body::AppendEntries {
                prev,
                entries,
                commit,
                ..
            } if !raft.members().contains(message.from) => {
                let end = prev.index.saturating_add(entries.len() as u64);
                self.hears_unlisted_leader(raft, now, message, end.max(*commit));
            }
            // Only a list of initial members has the index zero.
            Body::PreVoteReply { answer, .. } | Body::VoteReply { answer }
                if matches!(answer, VoteResult::Removed { since: 0 })
                    && message.to == raft.id()
                    && raft.members().contains(message.from)
                    && uses_own_list(raft) =>
            {
                self.found = Some(ListConflict::ExcludedBy(message.from));
            }
            _ => {}
        }
    }

    /// Handles an AppendEntries from a non-member, whose log reaches at least to `index`.
    #[cold]
    fn hears_unlisted_leader(&mut self, raft: &Raft, now: Time, message: &Message, index: u64) {
        let (term, settings) = (message.term, raft.settings());
        if term < raft.term() || !uses_own_list(raft) {
            return;
        }
        let due = now + settings.operation_timeout();
        self.leader.take_if(|leader| leader.term != term);
        let leader = self.leader.get_or_insert(UnlistedLeader {
            term,
            target: index,
            due,
            last_heard: now,
        });
        // A leader that has removed itself is unlisted too, but it steps down soon. Start again
        // after a silence, so that one of its delayed messages cannot cause a warning.
        if now.since(leader.last_heard) > settings.election_timeout_max {
            leader.due = due;
        }
        leader.last_heard = now;
        if now < leader.due {
            leader.target = leader.target.max(index);
        } else if raft.leader() == Some(message.from)
            && raft.commit() >= leader.target
            && raft.log().last().term == term
        {
            self.found = Some(if raft.members().is_empty() {
                ListConflict::NeverAdded
            } else {
                ListConflict::Unlisted(message.from)
            });
        }
    }

    /// Returns the conflict to log at the end of this critical section, if there is one.
    pub(super) fn take_warning(&mut self, raft: &Raft) -> Option<ListConflict> {
        if self.is_reported {
            return None;
        }
        if let Some((since, registry)) = raft.settled_registry()
            && self.compared != (*since, raft.members_since())
        {
            self.compared = (*since, raft.members_since());
            self.found = compare(raft, registry).or(self.found);
        }
        self.is_reported = self.found.is_some();
        self.found
    }
}

/// Whether the node's members still come from its configuration, and not from a log entry.
///
/// A snapshot does not record where its members came from. So this is also true after changes that
/// led back to the initial members without recording any address, once a snapshot covers them.
fn uses_own_list(raft: &Raft) -> bool {
    let covered = raft.snapshot().map_or(0, |snapshot| snapshot.last.index);
    raft.members_since() <= covered && *raft.members() == raft.settings().members
}

/// Compares the node's members with the registry. In a correct cluster, the registry names only
/// members, and it names every initial member that was never removed.
///
/// A false alarm needs a reused ID: an initial member is removed, added again without an address
/// and promoted by force, and a snapshot covers all this before the member is registered again.
#[cold]
fn compare(raft: &Raft, registry: &Registry) -> Option<ListConflict> {
    let (members, registered) = (raft.members(), &registry.folders);
    // A registry without this node's directory dates from before the node was added or recovered.
    // Members with an address or a learner come from the log, so all nodes agree on them.
    if registered.get(&raft.id()) != Some(&raft.folder())
        || *members != Members::voting(members.ids())
    {
        return None;
    }
    if members.is_empty() {
        // Without a storage identity, the record may be that of a former member with this ID.
        return raft.folder().map(|_| ListConflict::NeverAdded);
    }
    if let Some(&id) = registered.keys().find(|&&id| !members.contains(id)) {
        return Some(ListConflict::Unlisted(id));
    }
    let unregistered = members.ids().find(|id| !registered.contains_key(id))?;
    uses_own_list(raft).then_some(ListConflict::Unregistered(unregistered))
}

#[cfg(test)]
mod tests;
