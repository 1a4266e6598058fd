//! Keeps a cluster from serving while one of its members answers for its *successor*, a cluster
//! that was recovered or restored from it.
//!
//! If the nodes that were given up return, they can form a majority. New clients would follow that
//! majority, read overwritten values, and write to the abandoned cluster.
//!
//! The first node of the successor has the old cluster's ID in its
//! [marks](crate::extensions::marks). When it rejects a message of that cluster, its
//! [`Introduction`] says that the sender's data directory was removed. An old node that hears this
//! from a member neither leads nor wins an election. It stores nothing, so stopping a mistaken
//! recovery revives the old cluster within a few election timeouts.
//!
//! # Limits
//!
//! The old nodes serve while they cannot reach the successor under a member's node ID and address.
//! The transport must drop such an answer from any other address, which may be a practice restore.

use biglock_base::Time;

use crate::{ClusterId, GaveUp, Introduction, NodeId, Raft, StepContext, StorageId};

impl Raft {
    /// The member that has recently answered for this cluster's successor.
    #[doc(hidden)]
    pub fn superseded_by(&self) -> Option<NodeId> {
        self.ext.identities.successor.map(|(id, _)| id)
    }

    /// Whether this node's storage was recovered or restored from `cluster`.
    pub(super) fn succeeds(&self, cluster: Option<ClusterId>) -> bool {
        cluster.is_some() && cluster == self.marks().and_then(|marks| marks.predecessor)
    }

    /// Records whether the introduction `theirs` comes from this cluster's successor.
    pub(super) fn look_for_successor(
        &mut self,
        at: StepContext,
        from: NodeId,
        theirs: &Introduction,
    ) {
        if theirs.yours == Some(StorageId::REMOVED)
            && self.ext.identities.excludes(theirs.cluster)
            && self.members().contains(from)
        {
            self.ext.identities.successor = Some((from, at.now));
            if self.role.leading().is_some() {
                self.step_down(at, GaveUp::NoQuorum);
            }
        }
    }

    /// Forgets a successor that has not answered for a few election timeouts.
    pub(in crate::extensions) fn forget_silent_successor(&mut self, now: Time) {
        let timeout = self.settings.operation_timeout();
        let successor = &mut self.ext.identities.successor;
        successor.take_if(|(_, heard)| *heard + timeout <= now);
    }
}
