//! An executable specification of Raft, with the same actions as `verify/spec/Raft.tla`. It checks
//! that each step of a real node is one that Raft allows.
//!
//! [`Cluster`] is the abstract state. It holds each node's state and the *ghosts*: history
//! variables that record every fact that a message may carry. [`Cluster::step`] takes a node's
//! state after its next critical section. It returns the actions that explain the change (none if
//! nothing visible changed), or the rule of the paper that the step violates.
//!
//! Facts are only ever added to the history variables, and no action requires a fact to be absent.
//! So a step that is allowed stays allowed when more facts are known.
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

/// An action of the specification, taken by one node. The names match `Raft.tla`, and numbers such
/// as 5.2 refer to sections of the Raft paper.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// The node increments its term and becomes a candidate (§5.2).
    Timeout,
    /// The node adopts a higher term (§5.1).
    UpdateTerm(Term),
    /// The node votes for this candidate in its current term (§5.2, §5.4.1).
    GrantVote(NodeId),
    /// The candidate becomes leader with the votes of a majority (§5.2).
    BecomeLeader,
    /// The leader appends an entry at this index (§5.3).
    ClientRequest(u64),
    /// A follower accepts entries, so that its log matches the leader's up to this index (§5.3).
    AcceptEntries(u64),
    /// The leader commits up to this index (§5.3, §5.4.2).
    AdvanceCommit(u64),
    /// A follower learns that the log is committed up to this index (§5.3).
    LearnCommit(u64),
    /// The leader steps down (dissertation, §6.2).
    StepDown,
    /// The node's term, vote or log entries become durable (figure 2).
    Persist,
    /// The node restarts from the contents of its disk (§5.2).
    Restart,
    /// A snapshot replaces the log up to this index (§7). The TLA+ specification has no such
    /// action, because it never compacts its logs.
    Compact(u64),
}

/// The error for a step of a real node that the specification does not allow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The node that made the step.
    pub node: NodeId,
    /// A sentence that says which rule of the Raft paper the step violates.
    pub why: String,
    /// True if the step only lacks a precondition that another node could supply, such as a vote.
    /// The step may then become valid after more of that node's trace has been processed.
    pub missing: bool,
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "refinement: {} {}", self.node, self.why)
    }
}

/// The abstract state of one node: the variables of the paper's figure 2, and how much of that
/// state has reached the disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    term: Term,
    vote: Option<NodeId>,
    /// The node's role. The specification ignores pre-votes, so a pre-candidate keeps its old role.
    role: RoleKind,
    /// The term of the node's latest campaign, and its last log position when that campaign began.
    /// `None` if the node has not campaigned since its last start.
    stood: Option<(Term, Position)>,
    log: Log,
    commit: u64,
    /// The latest term and vote that are known to be durable.
    durable: (Term, Option<NodeId>),
    /// The last log index that is known to be durable.
    log_durable: u64,
    /// The node's voter sets, each with the log index where it takes effect. The last is current.
    members: Vec<(u64, Vec<NodeId>)>,
    /// The log index from which this node knows who the voters are, or `u64::MAX` if it does not
    /// know them yet. A node that joined an existing cluster does not know the earlier voters.
    /// Compaction does not raise this index, because a crash can take the node back to an older
    /// snapshot.
    voters_since: u64,
    stopped: bool,
    /// True if the node is known to run with leader leases disabled, in which case it must never
    /// grant a lease. Granting a lease is a promise not to vote for a while, and a node with leases
    /// disabled would forget that promise when it restarts.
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

    /// Checks that the real node's voters (`now.voters`) follow section 6 of the paper: "a server
    /// always uses the latest configuration in its log". For compacted entries, the snapshot
    /// supplies the configuration.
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
    /// The winner, or `None` if the winner is some unknown, untraced node.
    leader: Option<NodeId>,
    /// The nodes that voted for the winner.
    voters: BTreeSet<NodeId>,
    /// The log of the leader, with the entries that it appended.
    log: Log,
    /// The last index that the leader knew to be committed.
    commit: u64,
}

/// The abstract state of a cluster: each node's state, plus history variables (*ghosts*) that
/// record facts such as all votes cast and all elections won.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Cluster {
    nodes: BTreeMap<NodeId, Node>,
    /// The terms that may have appeared in a message. A node is allowed to adopt any of these
    /// terms.
    terms: BTreeSet<Term>,
    /// For each term and candidate, the last log position that its vote requests advertise.
    requests: BTreeMap<(Term, NodeId), Position>,
    /// Durable votes: the candidate for each term and voter.
    votes: BTreeMap<(Term, NodeId), NodeId>,
    elections: BTreeMap<Term, Election>,
    /// Every entry that ever existed: its digest, and the term of the previous entry.
    entries: BTreeMap<Position, (u64, Term)>,
    /// The new voters of each membership change, by the position of its log entry.
    named: BTreeMap<Position, Vec<NodeId>>,
    /// The cluster's initial voters, if a node was seen to start with them.
    initial_members: Option<Vec<NodeId>>,
    /// Maps (term, node) to the highest index that the node may acknowledge in that term. Up to
    /// this index, the node's durable log matched the log of that term's leader.
    acked: BTreeMap<(Term, NodeId), u64>,
    /// The entries that at least one node knows to be committed.
    committed: Log,
    /// For each term, the last entry that the term's leader committed.
    committed_in: BTreeMap<Term, Position>,
    /// The gaps in each node's trace, as (first term, last term). The last term is `None` until the
    /// trace resumes. The checker may assume that the node took any step during a gap.
    silent: BTreeMap<NodeId, Vec<(Term, Option<Term>)>>,
    /// Maps (term, node) to every member that the node knew of during that term, and to whether
    /// that member was ever a voter in the term. Used to check that the node sends messages only to
    /// valid recipients.
    known_members: BTreeMap<(Term, NodeId), BTreeMap<NodeId, bool>>,
    /// Whether some nodes have no trace at all. The check may assume that they took any step.
    untraced_nodes: bool,
    /// Whether the checker may currently assume steps that are missing from the traces. This is a
    /// last resort, enabled only when no node's next recorded step can be accepted otherwise.
    assuming: bool,
}

impl Cluster {
    /// Creates a cluster with no nodes and no history.
    pub fn new() -> Cluster {
        Cluster::default()
    }

    /// Checks the start of a node. On its first start, any disk contents are accepted. On a
    /// restart, the disk must still hold everything that was durable before.
    ///
    /// # Errors
    /// If durable state is missing, or the disk holds state that the node never had.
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
        // Work out who the voters were just before the first entry in the node's log. Use the first
        // source that is available:
        // 1. the cluster's committed history (`logged`);
        // 2. the node's current voters, if its log contains no membership change;
        // 3. the voters that the node knew before the restart (`old`).
        let old = self.nodes.get(&id).map(|node| &node.members);
        let old = old.and_then(|old| old.iter().rfind(|(since, _)| *since <= now.before.index));
        // A node that joined the cluster does not know who the voters were before it was added.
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
            self.initial_members
                .get_or_insert_with(|| now.voters.clone());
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

    /// Checks a node's state `now` after a critical section, and returns the actions that lead to
    /// it. `entries` are the entries that the critical section added to the log.
    ///
    /// # Errors
    /// If the specification does not allow the step. The history variables may then be partly
    /// updated.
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
            // The node is entering a new term or replacing durable entries, but an AppendEntries
            // reply that it queued earlier may still be sent. Record how far the node's log matched
            // the leader's before this step, so that the late reply is accepted as valid.
            self.acknowledge(id, node.term, self.matches_now(&node));
        }
        actions::explain(self, id, node, now, entries)
    }

    /// The leader of `term`, if its election was observed or [assumed](Cluster::assume_leader).
    pub fn leader_of(&self, term: Term) -> Option<NodeId> {
        self.elections.get(&term)?.leader
    }

    /// The number of terms that had a leader.
    pub fn terms_led(&self) -> usize {
        self.elections.len()
    }

    /// Records that a node's data directory was replaced, so the node's next start is not checked
    /// against its old state. With a new directory, the node counts as a different voter and may
    /// vote again. The checker therefore forgets the votes that the node cast in or after the term
    /// of the last committed entry.
    #[doc(hidden)]
    pub fn replace_dir(&mut self, id: NodeId) {
        self.nodes.remove(&id);
        let current = self.committed.last().term;
        self.votes
            .retain(|&(term, voter), _| voter != id || term < current);
    }

    /// Allows nodes to adopt `term`, because a node outside the checked cluster has it on disk.
    #[doc(hidden)]
    pub fn add_foreign_term(&mut self, term: Term) {
        self.terms.insert(term);
    }

    /// Whether this node has started.
    #[cfg(feature = "trace")]
    fn knows(&self, id: NodeId) -> bool {
        self.nodes.contains_key(&id)
    }

    /// Records new entries and checks log matching (figure 3). Entries with the same index and term
    /// must have the same content and the same preceding term. By induction, the logs are then
    /// identical up to that entry.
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

    /// The voters as of the committed entry `last`, according to the latest membership change at or
    /// before it (section 7). Returns `None` if they are not known.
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
            .or(self
                .initial_members
                .as_ref()
                .filter(|_| since_the_beginning))
            .map(Vec::as_slice)
    }

    /// Records a node's durable term, vote and log in the cluster's history. The node may now
    /// reveal these facts in messages, so other nodes' steps may depend on them. This is the effect
    /// of the `Persist` action.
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
        // If the node campaigned in this term, record its vote request, even if it is no longer a
        // candidate. Requests that were waiting for the term and vote to become durable are still
        // sent, and other nodes may grant them.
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

    /// Checks the `Restart` action. The node must come back with everything that was durable, and
    /// may also have data from a write that was in progress.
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
