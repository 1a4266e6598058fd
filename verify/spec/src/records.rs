//! Applies trace records to the specification, and rolls back any record that is rejected.

use std::collections::BTreeMap;

use biglock::node::{Record, START};
use biglock::{NodeId, Position, Term};

use super::{Action, Cluster, Election, Log, Refused};

impl Cluster {
    /// Checks and applies one trace record, using [`start`](Cluster::start) or
    /// [`step`](Cluster::step). A rejected record leaves the cluster unchanged, so the caller can
    /// retry it after applying other nodes' records.
    ///
    /// # Errors
    /// If the specification does not allow the recorded step.
    pub fn record(&mut self, record: &Record) -> Result<Vec<Action>, Refused> {
        let Record {
            node, now, entries, ..
        } = record;
        let before = Before::of(self, record);
        let result = if record.section == START {
            self.start(*node, now, entries)
        } else {
            self.step(*node, now, entries)
        };
        if result.is_err() {
            before.restore(self);
        }
        result
    }
}

/// A backup of the parts of the cluster's history that one trace record can change. The backup is
/// restored if the record is rejected.
struct Before {
    term: Term,
    node: NodeId,
    had_term: bool,
    request: Option<Position>,
    vote: Option<NodeId>,
    election: Option<Election>,
    acked: Option<u64>,
    /// The node's term before the record, and the last index that it acknowledged in that term.
    left: Option<(Term, Option<u64>)>,
    committed: Log,
    committed_in: Option<Position>,
    /// The entries that first appear in this record, and that a rollback must remove.
    new: Vec<Position>,
    initial_members: Option<Vec<NodeId>>,
}

impl Before {
    fn of(cluster: &Cluster, record: &Record) -> Before {
        let (term, node) = (record.now.hard_state.term, record.node);
        let marks = record.entries.iter().map(|mark| mark.at);
        Before {
            term,
            node,
            had_term: cluster.terms.contains(&term),
            request: cluster.requests.get(&(term, node)).copied(),
            vote: cluster.votes.get(&(term, node)).copied(),
            election: cluster.elections.get(&term).cloned(),
            acked: cluster.acked.get(&(term, node)).copied(),
            left: cluster.nodes.get(&node).map(|old| {
                let acked = cluster.acked.get(&(old.term, node));
                (old.term, acked.copied())
            }),
            committed: cluster.committed.clone(),
            committed_in: cluster.committed_in.get(&term).copied(),
            new: marks
                .filter(|at| !cluster.entries.contains_key(at))
                .collect(),
            initial_members: cluster.initial_members.clone(),
        }
    }

    fn restore(self, cluster: &mut Cluster) {
        let (term, place) = (self.term, (self.term, self.node));
        if !self.had_term {
            cluster.terms.remove(&term);
        }
        put_back(&mut cluster.requests, place, self.request);
        put_back(&mut cluster.votes, place, self.vote);
        put_back(&mut cluster.elections, term, self.election);
        put_back(&mut cluster.acked, place, self.acked);
        if let Some((left, acked)) = self.left {
            put_back(&mut cluster.acked, (left, self.node), acked);
        }
        cluster.committed = self.committed;
        put_back(&mut cluster.committed_in, term, self.committed_in);
        for at in self.new {
            cluster.entries.remove(&at);
            cluster.named.remove(&at);
        }
        cluster.initial_members = self.initial_members;
    }
}

fn put_back<K: Ord, V>(ghost: &mut BTreeMap<K, V>, at: K, was: Option<V>) {
    match was {
        Some(value) => ghost.insert(at, value),
        None => ghost.remove(&at),
    };
}
