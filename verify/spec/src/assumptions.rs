//! Handles *untraced* nodes, whose steps were not recorded or only partly recorded. Their messages
//! are accepted without being checked. If a recorded step requires an earlier step by an untraced
//! node, such as a vote, the checker may assume that the earlier step happened.

use std::collections::BTreeSet;

use biglock::node::Mark;
use biglock::raft::{AppendResult, Body, VoteResult};
use biglock::{Message, NodeId, Position, Term};

use super::{Cluster, Election, Log};

impl Cluster {
    /// Accepts a message from a node whose steps were not recorded. The term, vote or log entries
    /// that the message implies are added to the cluster's history without being checked.
    pub fn assume(&mut self, message: &Message) {
        let Message { from, term, .. } = *message;
        self.terms.insert(term);
        match message.body.inner() {
            Body::RequestVote { last, .. } => {
                self.requests.insert((term, from), *last);
            }
            Body::VoteReply {
                answer: VoteResult::Granted,
            } => self.assume_vote(term, from, message.to),
            Body::AppendEntries {
                prev,
                entries,
                commit,
                ..
            } => {
                let mut log = Log::after(*prev);
                let mut before = prev.term;
                for (entry, index) in entries.iter().zip(prev.index + 1..) {
                    let term = entry.term;
                    let at = Position { term, index };
                    log.push(at);
                    let mark = Mark::of(at, &entry.payload);
                    self.entries.entry(at).or_insert((mark.digest, before));
                    if let Some(voters) = mark.voters {
                        self.named.insert(at, voters);
                    }
                    before = term;
                }
                self.assume_leader(term, from, &log, *commit);
            }
            Body::InstallSnapshot { chunk, .. } => {
                let log = Log::after(chunk.last);
                self.assume_leader(term, from, &log, chunk.last.index);
            }
            Body::AppendReply {
                answer: AppendResult::Matched(index),
                ..
            } => self.acknowledge(from, term, *index),
            _ => {}
        }
    }

    /// Records the vote of an untraced node, without checking it.
    pub fn assume_vote(&mut self, term: Term, voter: NodeId, candidate: NodeId) {
        self.terms.insert(term);
        self.votes.insert((term, voter), candidate);
    }

    /// Records, without checking it, that an untraced node leads `term` and has the entries in
    /// `log`.
    pub fn assume_leader(&mut self, term: Term, leader: NodeId, log: &Log, commit: u64) {
        self.terms.insert(term);
        let new = || Election {
            leader: Some(leader),
            voters: BTreeSet::new(),
            log: log.clone(),
            commit,
        };
        let election = self.elections.entry(term).or_insert_with(new);
        election.commit = election.commit.max(commit);
        let known = election.log.last();
        let unknown = known == Position::default();
        let earlier = log.before.index < election.log.before.index
            && log.last().index >= election.log.before.index;
        if unknown || earlier {
            // Either nothing is known about this leader's log yet, or `log` starts before the known
            // part. So use `log` as the base, and append the known entries that come after it.
            let rest = std::mem::replace(&mut election.log, log.clone());
            for end in rest.ends {
                if end > election.log.last() {
                    election.log.push(end);
                }
            }
        } else {
            let all = [log.before].into_iter().chain(log.ends.iter().copied());
            for end in all {
                if end > election.log.last() {
                    election.log.push(end);
                }
            }
        }
    }

    /// Records that a node's trace breaks off here. The node may have kept running unrecorded, so
    /// the checker may assume that the node took any step until its trace resumes.
    pub fn falls_silent(&mut self, id: NodeId) {
        let term = self.nodes.get(&id).map_or(Term(0), |node| node.term);
        self.silent.entry(id).or_default().push((term, None));
    }

    /// Records that a node had already run before its trace begins. The checker may then assume any
    /// unrecorded step by this node, in any term up to the node's current term.
    #[cfg(feature = "trace")]
    pub(super) fn had_run_before(&mut self, id: NodeId) {
        let term = self.nodes.get(&id).map(|node| node.term);
        self.silent.entry(id).or_default().push((Term(0), term));
    }

    /// Whether the node's trace has broken off and has not resumed yet.
    pub(super) fn is_silent(&self, id: NodeId) -> bool {
        let last = self.silent.get(&id).and_then(|gaps| gaps.last());
        matches!(last, Some((_, None)))
    }

    /// Declares that some nodes have no trace at all, so the check may assume that they took any
    /// step.
    pub fn assume_untraced_nodes(&mut self) {
        self.untraced_nodes = true;
    }

    /// Whether the check may assume that node `id` took unrecorded steps in `term`.
    pub(super) fn may_assume(&self, id: NodeId, term: Term) -> bool {
        let silent = self.silent.get(&id).is_some_and(|gaps| within(gaps, term));
        self.assuming && (silent || self.untraced_nodes && !self.nodes.contains_key(&id))
    }

    /// Whether the check may assume that at least one node took unrecorded steps in `term`.
    pub(super) fn may_assume_some(&self, term: Term) -> bool {
        let silent = self.silent.values().any(|gaps| within(gaps, term));
        self.assuming && (silent || self.untraced_nodes)
    }
}

fn within(gaps: &[(Term, Option<Term>)], term: Term) -> bool {
    gaps.iter()
        .any(|(since, until)| *since <= term && until.is_none_or(|until| term <= until))
}
