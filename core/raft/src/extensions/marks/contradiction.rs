//! Stops a node for good if the leader of its cluster contradicts a committed entry.
//!
//! Such a leader was elected with the vote of an old image that went unnoticed. This node may then
//! have the only copy of acknowledged writes. If it followed the leader, it would overwrite them,
//! or keep serving a different state if they are in its snapshot. The [marks](super) extend the
//! check to entries that were committed before a restart, and record the stop, because a node that
//! started again would eventually install the leader's snapshot.
//!
//! The node ignores the first contradiction, which could come from a flipped bit. It stops when the
//! leader repeats the same entry.
//!
//! # Limits
//!
//! The node sees no contradiction if the leader has reused the term of the lost entries, or sends a
//! snapshot that ends after them.

use biglock_base::Time;

use crate::{Body, Message, NodeId, Position, Raft, WriteId};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::extensions) enum Contradiction {
    /// A leader has sent this entry once, in place of a committed one.
    Suspected(Position),
    /// This leader has repeated the entry, and this write stores that fact.
    Confirmed(NodeId, WriteId),
}

impl Raft {
    /// The leader that lacks committed entries of this node, once that is stored. The node must
    /// then stop.
    #[doc(hidden)]
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn contradicted_by(&self) -> Option<NodeId> {
        match self.ext.contradiction? {
            Contradiction::Confirmed(leader, write) if write <= self.durable_write() => {
                Some(leader)
            }
            _ => None,
        }
    }

    /// The first entry in `message` that contradicts a committed one, if the message is from a
    /// current leader of this node's cluster.
    ///
    /// Nodes on a volatile storage are exempt, because they lose committed entries by design.
    #[cfg_attr(not(debug_assertions), inline)]
    pub(crate) fn contradicting_entry(&self, message: &Message) -> Option<Position> {
        let applies = self.ext.bootstrap.is_guarded() && message.term >= self.term();
        if !applies || !self.is_from_own_cluster(message) {
            return None;
        }
        let stored = self.ext.marking.as_ref().map(|it| it.marks.commit.index);
        self.first_difference(message.body.inner(), self.commit.max(stored.unwrap_or(0)))
    }

    /// The first entry in a leader's `request` that differs from this node's log up to `commit`.
    #[cfg_attr(not(debug_assertions), inline)]
    pub(in crate::extensions) fn first_difference(
        &self,
        request: &Body,
        commit: u64,
    ) -> Option<Position> {
        let differs = |&Position { term, index }: &Position| match self.log.term_at(index) {
            _ if index > commit => false,
            Some(own) => term != own,
            None => term > self.log.before().term,
        };
        match request {
            Body::AppendEntries { prev, entries, .. } => {
                // The logs start out equal, but can diverge at any index. So compare every entry,
                // not just `prev`.
                let terms = entries.iter().map(|entry| entry.term);
                let all = (prev.index..=commit).zip([prev.term].into_iter().chain(terms));
                all.map(|(index, term)| Position { term, index })
                    .find(differs)
            }
            Body::InstallSnapshot { chunk, .. } => Some(chunk.last).filter(differs),
            _ => None,
        }
    }

    /// Returns whether to ignore `message`, because it contradicts a committed entry or the node is
    /// about to stop.
    #[cfg_attr(not(debug_assertions), inline)]
    pub(in crate::extensions) fn guard_committed_entries(
        &mut self,
        now: Time,
        message: &Message,
    ) -> bool {
        if let Some(Contradiction::Confirmed(..)) = self.ext.contradiction {
            return true;
        }
        let Some(entry) = self.contradicting_entry(message) else {
            return false;
        };
        let suspected = Contradiction::Suspected(entry);
        if self.ext.contradiction.replace(suspected) == Some(suspected) {
            let mut write = WriteId::default();
            if let Some(marking) = &mut self.ext.marking {
                marking.marks.contradicted_by = Some(message.from);
                self.write_marks(now);
                write = self.latest_write();
            }
            self.ext.contradiction = Some(Contradiction::Confirmed(message.from, write));
        }
        true
    }
}
