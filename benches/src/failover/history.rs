//! Reconstructs who campaigned and who led in each term, from the events that the nodes print.
//! Nodes are indexed from 0.

use std::collections::{BTreeMap, BTreeSet};

use biglock::raft::majority;
use serde::{Deserialize, Serialize};

use crate::support::stopwatch::Moment;

/// The subset of the output of `biglock node --events` that the benchmark needs. Events identify
/// nodes by node ID, which starts at 1.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// Term and vote became durable.
    Durable {
        /// The term.
        term: u64,
        /// The vote in that term.
        voted_for: Option<u64>,
    },
    /// The term or the known leader changed.
    Leadership {
        /// The sequence number of this change within the node's process. It is needed because
        /// events may be printed out of order.
        change: u64,
        /// The term.
        term: u64,
        /// The leader of that term, if the node knows it.
        leader: Option<u64>,
    },
}

/// The leader of a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The term.
    pub term: u64,
    /// The leader's zero-based node index.
    pub node: usize,
}

impl Leader {
    /// Returns the leader if all nodes' `views` name the same one. If `failed` is given, the leader
    /// must also be a different node in a later term.
    pub(super) fn agreed(
        mut views: impl Iterator<Item = Option<Leader>>,
        failed: Option<Leader>,
    ) -> Option<Leader> {
        let first = views.next()??;
        let succeeds = failed.is_none_or(|old| first.term > old.term && first.node != old.node);
        (succeeds && views.all(|view| view == Some(first))).then_some(first)
    }
}

/// The nodes that have not failed.
pub(super) fn survivors(nodes: usize, failed: Option<Leader>) -> impl Iterator<Item = usize> {
    (0..nodes).filter(move |&node| failed.is_none_or(|failed| failed.node != node))
}

/// How a failed leader was replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Election {
    /// The time at which a majority of the cluster first knew the new leader. The failed node does
    /// not count towards that majority.
    pub known: Moment,
    /// The number of split votes: terms that had several candidates but no winner.
    pub split_votes: usize,
}

/// The candidates and leaders that the nodes have reported so far.
#[derive(Debug)]
pub struct History {
    /// For each node, the sequence number and the leader from its newest `Event::Leadership`.
    latest: Vec<(u64, Option<Leader>)>,
    terms: BTreeMap<u64, TermHistory>,
}

#[derive(Debug, Default)]
struct TermHistory {
    candidates: BTreeSet<usize>,
    /// When each node first knew the leader.
    knew: BTreeMap<usize, Moment>,
}

impl History {
    /// Creates an empty history for a cluster of the given size.
    pub fn new(nodes: usize) -> History {
        History {
            latest: vec![(0, None); nodes],
            terms: BTreeMap::new(),
        }
    }

    /// Adds an event of a node.
    pub fn add(&mut self, node: usize, event: Event, at: Moment) {
        match event {
            Event::Durable { term, voted_for } if voted_for == Some(node as u64 + 1) => {
                self.terms.entry(term).or_default().candidates.insert(node);
            }
            Event::Durable { .. } => {}
            Event::Leadership {
                change,
                term,
                leader,
            } => {
                let leader = leader.map(|id| Leader {
                    term,
                    node: id as usize - 1,
                });
                if leader.is_some() {
                    let knew = &mut self.terms.entry(term).or_default().knew;
                    knew.entry(node).or_insert(at);
                }
                if change > self.latest[node].0 {
                    self.latest[node] = (change, leader);
                }
            }
        }
    }

    /// Forgets which leader `node` was following. Call this when the node's process restarts.
    pub fn restart(&mut self, node: usize) {
        self.latest[node] = (0, None);
    }

    /// The leader that all nodes follow, if they agree. If `failed` is given, that node's view is
    /// ignored, and only a new leader is returned.
    pub fn leader(&self, failed: Option<Leader>) -> Option<Leader> {
        let views = survivors(self.latest.len(), failed).map(|node| self.latest[node].1);
        Leader::agreed(views, failed)
    }

    /// The election that replaced the `failed` leader, or `None` if a majority does not yet know a
    /// new leader.
    pub fn election(&self, failed: Leader) -> Option<Election> {
        let (nodes, mut split_votes) = (self.latest.len(), 0);
        for (_, term) in self.terms.range(failed.term + 1..) {
            let knew = survivors(nodes, Some(failed)).filter_map(|node| term.knew.get(&node));
            let mut knew: Vec<Moment> = knew.copied().collect();
            knew.sort_unstable();
            if let Some(&known) = knew.get(majority(nodes) - 1) {
                return Some(Election { known, split_votes });
            }
            split_votes += usize::from(knew.is_empty() && term.candidates.len() > 1);
        }
        None
    }
}
