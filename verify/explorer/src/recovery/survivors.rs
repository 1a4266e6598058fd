//! Computes which sets of nodes (*survivors*) must make progress while all other nodes stay down.
//!
//! The survivors must form a majority of the last committed membership. A survivor may also have
//! newer, uncommitted memberships in its log. If that node has all committed entries, it might be
//! the only electable node, and it counts votes according to its own log. The survivors must then
//! form a majority of each of those newer memberships too.
//!
//! An entry counts as committed if any node has ever committed it. A node that has lost its data
//! directory never counts towards a majority.

use biglock::raft::{NodeId, Payload, Position};

use crate::canonical_name::{FIRST_NODE, MAX_NODES};
use crate::interner::Cache;
use crate::machine::Machine;
use crate::search::State;

/// A set of nodes, with bit `n` for the n-th node.
#[derive(Clone, Copy)]
pub(super) struct NodeSet(u8);

impl NodeSet {
    pub fn first(count: usize) -> NodeSet {
        NodeSet((1 << count) - 1)
    }

    pub fn of(ids: impl Iterator<Item = NodeId>) -> NodeSet {
        NodeSet(ids.map(|id| 1 << (id.0 - FIRST_NODE)).sum())
    }

    pub fn contains(self, nth: usize) -> bool {
        self.0 & (1 << nth) != 0
    }

    pub fn iter(self) -> impl Iterator<Item = usize> {
        (0..MAX_NODES).filter(move |&nth| self.contains(nth))
    }
}

/// Returns every proper subset of the nodes that must be able to make progress from `state` while
/// the other nodes stay down.
pub(super) fn sets(cache: &Cache<'_>, state: &State) -> Vec<NodeSet> {
    let order = cache.interner.order;
    let committed = &cache.history(state.history).value.committed;
    let commit = committed.len() as u64;
    let committed_term = |index: u64| Some(committed.get(index as usize - 1)?.entry.0);

    let (mut since, mut last_committed) = (0, NodeSet::first(order.voters));
    // Collect the uncommitted memberships, as (index of the node that has the entry, voters).
    // Consider only nodes whose log contains every committed entry.
    let mut later = Vec::new();
    for (nth, &node) in state.nodes[..order.nodes].iter().enumerate() {
        let node = &cache.node(node).value;
        let has_all_committed = commit <= node.gone
            || node.machine.raft.log().term_at(commit) == committed_term(commit);
        for (at, voters) in configurations(&node.machine) {
            if at.index > since && committed_term(at.index) == Some(at.term) {
                (since, last_committed) = (at.index, voters);
            } else if at.index > commit && has_all_committed {
                later.push((nth, voters));
            }
        }
    }

    let must_progress = |survivors: &NodeSet| {
        let votes = |&nth: &usize| survivors.contains(nth) && order.lost_dir != Some(nth);
        let is_majority =
            |voters: NodeSet| 2 * voters.iter().filter(votes).count() > voters.iter().count();
        let mut later = later.iter().filter(|&&(nth, _)| survivors.contains(nth));
        is_majority(last_committed) && later.all(|&(_, voters)| is_majority(voters))
    };
    let subsets = (1..NodeSet::first(order.nodes).0).map(NodeSet);
    subsets.filter(must_progress).collect()
}

/// The log position and the voters of each membership that a node's snapshot or log records.
fn configurations(machine: &Machine) -> impl Iterator<Item = (Position, NodeSet)> {
    let (log, snapshot) = (machine.raft.log(), machine.raft.snapshot());
    let on_disk = machine.disk.log.iter();
    let only_on_disk = on_disk.filter(|(index, _)| *index <= log.before().index);
    let logged = only_on_disk.chain(log.iter()).filter_map(|(index, entry)| {
        let Payload::Members(members) = &entry.payload else {
            return None;
        };
        let term = entry.term;
        Some((Position { term, index }, members))
    });
    let all = logged.chain(snapshot.map(|snapshot| (snapshot.last, &snapshot.members)));
    all.map(|(at, members)| (at, NodeSet::of(members.voters())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::First::{self, Noop, Without};
    use crate::Order;
    use crate::interner::Interner;

    /// Returns the sets of nodes that must make progress on their own, in a three-node cluster with
    /// the logs `start`. Each set is a string of node indexes: `02` means nodes 0 and 2.
    fn survivors(
        start: &'static [&'static [First]],
        committed: usize,
        lost_dir: Option<usize>,
    ) -> Vec<String> {
        let interner = Interner::new(Box::leak(Box::new(Order {
            start,
            committed,
            lost_dir,
            ..Order::of(3)
        })));
        let mut cache = Cache::new(&interner);
        let state = cache.beginning();
        let text = |set: NodeSet| set.iter().map(|nth| nth.to_string()).collect();
        sets(&cache, &state).into_iter().map(text).collect()
    }

    const OLD: &[First] = &[Noop(1)];
    const REMOVAL: &[First] = &[Noop(1), Without(1, 2)];

    #[test]
    fn survivors_are_a_majority_of_the_last_committed_configuration() {
        assert_eq!(survivors(&[], 0, None), ["01", "02", "12"]);
        assert_eq!(survivors(&[REMOVAL, REMOVAL, OLD], 2, None), ["01"]);
    }

    #[test]
    fn an_uncommitted_configuration_counts_only_if_a_survivor_has_it() {
        assert_eq!(survivors(&[REMOVAL, OLD, OLD], 1, None), ["01", "12"]);
    }

    #[test]
    fn a_configuration_does_not_count_in_a_log_that_lacks_a_committed_entry() {
        let logs: &[&[First]] = &[&[Noop(2)], REMOVAL, &[Noop(2)]];
        assert_eq!(survivors(logs, 1, None), ["01", "02", "12"]);
    }

    #[test]
    fn a_node_without_its_data_directory_counts_towards_no_majority() {
        assert_eq!(survivors(&[OLD, OLD, &[]], 1, Some(2)), ["01"]);
    }
}
