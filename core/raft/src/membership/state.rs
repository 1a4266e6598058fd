//! The configurations in the log of a node.

use crate::{Members, Payload};

/// What a node knows about the members of its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Membership {
    /// The cluster configurations, each with the index at which it begins. The last one applies,
    /// "whether they are committed or not" (dissertation, 4.1). An earlier one applies again if the
    /// entry of a later one is truncated.
    pub(crate) configs: Vec<(u64, Members)>,
    /// Whether voters answered that this node was removed.
    pub(crate) told_removed: bool,
}

impl Membership {
    pub(crate) fn new(since: u64, members: Members) -> Membership {
        Membership {
            configs: vec![(since, members)],
            told_removed: false,
        }
    }

    /// The configuration that applies at the entry with this index, and all later ones.
    pub(super) fn configs_from(&self, index: u64) -> &[(u64, Members)] {
        let first = self.configs.iter().rposition(|(since, _)| *since <= index);
        &self.configs[first.unwrap_or(0)..]
    }

    /// Records a new entry of the log.
    pub(crate) fn add_entry(&mut self, index: u64, payload: &Payload) {
        if let Payload::Members(members) = payload {
            self.configs.push((index, members.clone()));
        }
    }

    /// Records that the log was truncated at this index.
    pub(crate) fn truncate(&mut self, index: u64) {
        self.configs.retain(|(since, _)| *since < index);
    }

    /// Forgets the configurations that ended before the entry with this index.
    pub(crate) fn compact_to(&mut self, index: u64) {
        let ended = self.configs.len() - self.configs_from(index).len();
        self.configs.drain(..ended);
    }

    /// Records the members of a received snapshot whose last entry is in the log. A node that joins
    /// may have that entry, and no members: only earlier entries or the snapshot name them.
    pub(crate) fn set_first(&mut self, index: u64, members: &Members) {
        if self.configs[0].1 != *members {
            self.configs[0] = (index, members.clone());
        }
    }
}
