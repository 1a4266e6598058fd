//! Explains the records of a trace. A record that is refused leaves no effect.

use std::collections::BTreeMap;

use biglock::node::{Record, START};
use biglock::{NodeId, Position, Term};

use super::{Action, Cluster, Election, Log, Refused};

impl Cluster {
    /// Explains one record: [`start`](Cluster::start) or [`step`](Cluster::step). If the record is
    /// refused, the cluster stays unchanged, so the caller can try the record again when more is
    /// known.
    ///
    /// # Errors
    /// If no action explains it.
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

/// The ghosts that a record of one node can change, as they were before it.
struct Before {
    term: Term,
    node: NodeId,
    had_term: bool,
    request: Option<Position>,
    vote: Option<NodeId>,
    election: Option<Election>,
    acked: Option<u64>,
    /// The term that the node leaves, and the last index that it acknowledged in that term.
    left: Option<(Term, Option<u64>)>,
    committed: Log,
    committed_in: Option<Position>,
    /// Entries that no node had before.
    new: Vec<Position>,
    founders: Option<Vec<NodeId>>,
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
            founders: cluster.founders.clone(),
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
        cluster.founders = self.founders;
    }
}

fn put_back<K: Ord, V>(ghost: &mut BTreeMap<K, V>, at: K, was: Option<V>) {
    match was {
        Some(value) => ghost.insert(at, value),
        None => ghost.remove(&at),
    };
}
