//! An executable specification of Raft, with the same actions as `verify/spec/Raft.tla`. It checks
//! that each step of a real node is one that Raft allows.
//!
//! [`Cluster`] is the abstract state. It holds each node's state and the *ghosts*: history
//! variables that record every fact that a message may carry. [`Cluster::step`] takes a node's
//! state after its next critical section. It returns the actions that explain the change (none if
//! nothing visible changed), or the rule of the paper that the step violates.
//!
//! A ghost set only grows, and an action only ever requires that a fact is present. So a step that
//! is allowed stays allowed when more facts are known.
//!
//! Unlike the TLA+ version, this specification also covers snapshots, membership changes, and nodes
//! whose steps were not recorded.

#![forbid(unsafe_code)]

mod actions;
mod assumptions;
mod election;
#[doc(hidden)]
pub mod invariants;
mod log;
mod messages;
#[doc(hidden)]
pub mod panics;
mod recipients;
mod records;
mod reference;
mod replication;
#[doc(hidden)]
pub mod snapshot_files;
#[doc(hidden)]
pub mod state_disk;
#[cfg(feature = "trace")]
pub mod trace;
mod watched;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use biglock::node::{Mark, TracedState};

use biglock::{NodeId, Position, RoleKind, Term};

pub use log::Log;
pub use reference::Reference;
pub use watched::{Watched, is_on_disk, uses_latest_members};

/// A step of one node. The names are those of the TLA+.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// 5.2: a candidacy begins, in the next term.
    Timeout,
    /// 5.1: a higher term is adopted.
    UpdateTerm(Term),
    /// 5.2, 5.4.1: the vote of the term is given.
    GrantVote(NodeId),
    /// 5.2: a majority has voted for this candidate.
    BecomeLeader,
    /// 5.3: the leader appends an entry here.
    ClientRequest(u64),
    /// 5.3: the log equals the leader's up to here.
    AcceptEntries(u64),
    /// 5.3, 5.4.2: the leader commits up to here.
    AdvanceCommit(u64),
    /// 5.3: a follower learns that everything up to here is committed.
    LearnCommit(u64),
    /// Dissertation, 6.2: the leader steps down.
    StepDown,
    /// Figure 2: the disk now holds what must survive a crash.
    Persist,
    /// 5.2: the node restarts with the content of its disk.
    Restart,
    /// Section 7: a snapshot replaces the log up to here. The TLA+ does not have it, because its
    /// logs are always complete.
    Compact(u64),
}

/// A step that no action explains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The node that made the step.
    pub node: NodeId,
    /// The broken rule of the paper, as a sentence.
    pub why: String,
    /// Whether the step would be allowed after a step of another node, whose record may follow.
    pub missing: bool,
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "refinement: {} {}", self.node, self.why)
    }
}

/// One node: the state of figure 2, and how much of it is on its disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    term: Term,
    vote: Option<NodeId>,
    /// A pre-candidate keeps its previous role here.
    role: RoleKind,
    /// The term of its last candidacy since it started, and the end of its log at that time.
    stood: Option<(Term, Position)>,
    log: Log,
    commit: u64,
    /// The latest term and vote that are known to be durable, and the last durable index of the
    /// log.
    durable: (Term, Option<NodeId>),
    log_durable: u64,
    /// The voters from each of these entries on. The last item counts.
    members: Vec<(u64, Vec<NodeId>)>,
    /// The earliest entry from which it has known voters. A crash may undo the snapshots after it.
    voters_since: u64,
    stopped: bool,
    /// Whether it is known to run without leases.
    forgets_promises: bool,
}

impl Node {
    fn voters(&self) -> &[NodeId] {
        self.members.last().map_or(&[], |(_, voters)| voters)
    }

    fn record_first_voters(&mut self) {
        let first = self.members.iter().find(|(_, voters)| !voters.is_empty());
        self.voters_since = first.map_or(u64::MAX, |(since, _)| self.voters_since.min(*since));
    }

    /// Section 6: "a server always uses the latest configuration in its log". A snapshot contains
    /// the configuration of the entries that it replaced.
    fn check_voters(&self, id: NodeId, now: &TracedState) -> Result<(), Refused> {
        if self.voters() == now.voters {
            return Ok(());
        }
        let why = format!(
            "counts {:?} as voters, and its log names {:?} (section 6)",
            now.voters,
            self.voters()
        );
        Err(refused(id, why))
    }
}

/// An election that was won.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Election {
    /// The winner. `None` if it has no records and is not known.
    leader: Option<NodeId>,
    /// The nodes that voted for it.
    voters: BTreeSet<NodeId>,
    /// The log of the leader, with the entries that it appended.
    log: Log,
    /// The last index that the leader knew to be committed.
    commit: u64,
}

/// The abstract state of a cluster: its nodes and the ghosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Cluster {
    nodes: BTreeMap<NodeId, Node>,
    /// Terms that a message may contain.
    terms: BTreeSet<Term>,
    /// The end of each candidate's log.
    requests: BTreeMap<(Term, NodeId), Position>,
    /// Durable votes: the candidate for each term and voter.
    votes: BTreeMap<(Term, NodeId), NodeId>,
    elections: BTreeMap<Term, Election>,
    /// Every entry that ever existed: its digest, and the term of the previous entry.
    entries: BTreeMap<Position, (u64, Term)>,
    /// The voters that an entry names, for each entry that changes the members.
    named: BTreeMap<Position, Vec<NodeId>>,
    /// The voters before the first such entry, if a node started with them.
    founders: Option<Vec<NodeId>>,
    /// The last index up to which the disk of a node equalled the log of a term's leader, in that
    /// term.
    acked: BTreeMap<(Term, NodeId), u64>,
    /// The committed entries that any node knows.
    committed: Log,
    /// The last entry that the leader of a term committed.
    committed_in: BTreeMap<Term, Position>,
    /// Gaps in the records of nodes, each from one term to another. The check may assume any step
    /// of the node within a gap. The last gap may be open.
    silent: BTreeMap<NodeId, Vec<(Term, Option<Term>)>>,
    /// The members that a node has had in a term, and whether each has been a voter.
    known_members: BTreeMap<(Term, NodeId), BTreeMap<NodeId, bool>>,
    /// Whether there are nodes without any record. The check may assume any step of them.
    untraced_nodes: bool,
    /// Whether the check may assume steps at the moment.
    assuming: bool,
}

impl Cluster {
    /// A cluster without nodes and ghosts.
    pub fn new() -> Cluster {
        Cluster::default()
    }

    /// A node has started. The first time, any content of its disk is accepted. Later, the disk
    /// must hold what was durable before.
    ///
    /// # Errors If something durable is missing, or the node has something that it never had.
    pub fn start(
        &mut self,
        id: NodeId,
        now: &TracedState,
        entries: &[Mark],
    ) -> Result<Vec<Action>, Refused> {
        let done = if self.nodes.contains_key(&id) {
            self.restart(id, now)?;
            vec![Action::Restart]
        } else {
            Vec::new()
        };
        let log = Log::of(now);
        self.exist(id, &log, entries)?;
        let named = entries
            .iter()
            .filter_map(|mark| Some((mark.at.index, mark.voters.clone()?)));
        let named: Vec<(u64, Vec<NodeId>)> = named.collect();
        // The voters before the first change in the log: after a restart, those that the node had
        // before.
        let old = self.nodes.get(&id).map(|node| &node.members);
        let old = old.and_then(|old| old.iter().rfind(|(since, _)| *since <= now.before.index));
        // A node that joins knows no voters before the entry that adds it.
        let voters_since = self.nodes.get(&id).map(|node| node.voters_since);
        let joins = voters_since.is_some_and(|since| now.before.index < since);
        let logged = self.voters_at(now.before).filter(|_| !joins);
        let first = match (logged, old, named.is_empty()) {
            (Some(voters), ..) => (now.before.index, voters.to_vec()),
            (None, _, true) => (now.before.index, now.voters.clone()),
            (None, Some(old), _) => old.clone(),
            (None, None, _) => (now.before.index, Vec::new()),
        };
        if now.before.index == 0 && named.is_empty() && !now.voters.is_empty() {
            self.founders.get_or_insert_with(|| now.voters.clone());
        }
        let members: Vec<_> = [first].into_iter().chain(named).collect();
        let hard_state = now.hard_state;
        let mut node = Node {
            term: hard_state.term,
            vote: hard_state.voted_for,
            role: RoleKind::Follower,
            stood: None,
            log,
            commit: now.commit,
            durable: (hard_state.term, hard_state.voted_for),
            log_durable: now.log_durable,
            members,
            voters_since: voters_since.filter(|_| !joins).unwrap_or(u64::MAX),
            stopped: false,
            forgets_promises: false,
        };
        node.record_first_voters();
        node.check_voters(id, now)?;
        self.publish(id, &node)?;
        if let Some((_, until @ None)) = self.silent.get_mut(&id).and_then(|gaps| gaps.last_mut()) {
            *until = Some(node.term);
        }
        self.nodes.insert(id, node);
        Ok(done)
    }

    /// A node has left a critical section. `entries` are the new entries of its log.
    ///
    /// # Errors If the specification has no such step. The ghosts may keep the effects of a part of
    /// it.
    pub fn step(
        &mut self,
        id: NodeId,
        now: &TracedState,
        entries: &[Mark],
    ) -> Result<Vec<Action>, Refused> {
        let Some(node) = self.nodes.get(&id).cloned() else {
            return self.start(id, now, entries);
        };
        if now.hard_state.term > node.term || now.log_durable < node.log_durable {
            // Messages about the term or the log that ends here may still be sent later.
            self.acknowledge(id, node.term, self.matches_now(&node));
        }
        actions::explain(self, id, node, now, entries)
    }

    /// The leader of this term, if a node with records leads it or its election was
    /// [assumed](Cluster::assume_leader).
    pub fn leader_of(&self, term: Term) -> Option<NodeId> {
        self.elections.get(&term)?.leader
    }

    /// The number of terms that had a leader.
    pub fn terms_led(&self) -> usize {
        self.elections.len()
    }

    /// Another data directory takes the ID of this node. Its next start is a first one, and it is
    /// another voter in the terms that the cluster has not passed yet.
    #[doc(hidden)]
    pub fn replace_folder(&mut self, id: NodeId) {
        self.nodes.remove(&id);
        let current = self.committed.last().term;
        self.votes
            .retain(|&(term, voter), _| voter != id || term < current);
    }

    /// A node that this specification does not follow has this term on its disk.
    #[doc(hidden)]
    pub fn add_foreign_term(&mut self, term: Term) {
        self.terms.insert(term);
    }

    /// Whether this node has started.
    #[cfg(feature = "trace")]
    fn knows(&self, id: NodeId) -> bool {
        self.nodes.contains_key(&id)
    }

    /// Log matching (figure 3), by induction: an entry at an index with a term, and the entry
    /// before it, are the same in every log.
    fn exist(&mut self, id: NodeId, log: &Log, entries: &[Mark]) -> Result<(), Refused> {
        for mark in entries {
            let before = log.term_at(mark.at.index - 1).unwrap_or_default();
            let known = *self.entries.entry(mark.at).or_insert((mark.digest, before));
            if known != (mark.digest, before) {
                let Position { term, index } = mark.at;
                return Err(refused(
                    id,
                    format!(
                        "has another entry {index} of {term} than others: two logs with an entry of the same index and term are identical up to it (5.3)"
                    ),
                ));
            }
            if let Some(voters) = &mark.voters {
                self.named.insert(mark.at, voters.clone());
            }
        }
        Ok(())
    }

    /// Section 7: the voters as of this entry, which the latest committed change up to it names.
    /// `None` if that is not known.
    fn voters_at(&self, last: Position) -> Option<&[NodeId]> {
        if last.index == 0 || self.committed.at(last.index) != Some(last) {
            return None;
        }
        let committed = |at: &Position| self.committed.at(at.index) == Some(*at);
        let mut named = self.named.range(..=last).rev();
        let latest = named.find(|(at, _)| at.index <= last.index && committed(at));
        let since_the_beginning = self.committed.before.index == 0;
        latest
            .map(|(_, voters)| voters)
            .or(self.founders.as_ref().filter(|_| since_the_beginning))
            .map(Vec::as_slice)
    }

    /// Adds the durable state of a node to the ghosts (`Persist`), because messages may now contain
    /// it.
    fn publish(&mut self, id: NodeId, node: &Node) -> Result<(), Refused> {
        let (term, vote) = node.durable;
        self.terms.insert(term);
        if (term, vote) != (node.term, node.vote) {
            return Ok(());
        }
        if let Some(candidate) = vote {
            let first = *self.votes.entry((term, id)).or_insert(candidate);
            if first != candidate {
                return Err(refused(
                    id,
                    format!(
                        "gives its vote of {term} to {candidate}, and gave it to {first} before: one vote in a term (5.2)"
                    ),
                ));
            }
        }
        // This also applies if the node is no longer a candidate: its requests leave after the
        // write, and nodes may still vote for it.
        if let Some((_, last)) = node.stood.filter(|(of, _)| *of == term) {
            self.requests.insert((term, id), last);
        }
        if let (Some(first), Some(last)) = (node.log.first_of(term), node.log.last_of(term)) {
            let held = last.min(node.log_durable);
            if held >= first {
                self.acknowledge(id, term, held);
            }
        }
        Ok(())
    }

    fn acknowledge(&mut self, id: NodeId, term: Term, index: u64) {
        let acked = self.acked.entry((term, id)).or_default();
        *acked = index.max(*acked);
    }

    /// `Restart`: the node has what was durable, or the content of an unfinished write.
    fn restart(&mut self, id: NodeId, now: &TracedState) -> Result<(), Refused> {
        let node = &self.nodes[&id];
        let may_have_done_more = self.is_silent(id);
        let (term, vote) = (now.hard_state.term, now.hard_state.voted_for);
        let why = if term < node.durable.0 {
            let kept = node.durable.0;
            format!(
                "starts again in {term}, and {kept} was on its disk: terms survive a crash (figure 2)"
            )
        } else if term == node.durable.0 && node.durable.1.is_some() && vote != node.durable.1 {
            format!(
                "starts again in {term} without the vote that was on its disk: votes survive a crash (figure 2)"
            )
        } else if !may_have_done_more
            && (term > node.term || term == node.term && vote.is_some() && vote != node.vote)
        {
            format!("starts again in {term} with a vote for {vote:?}, which it never had")
        } else {
            let log = Log::of(now);
            let kept = node.log_durable;
            if log.agree_up_to(&node.log, kept) || may_have_done_more && node.term < term {
                return Ok(());
            }
            format!(
                "starts again without the first {kept} entries that were on its disk: the log survives a crash (figure 2)"
            )
        };
        Err(refused(id, why))
    }
}

fn refused(node: NodeId, why: String) -> Refused {
    let missing = false;
    Refused { node, why, missing }
}

#[cfg(test)]
mod tests;
