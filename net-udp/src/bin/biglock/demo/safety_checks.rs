//! Checks the safety of elections, based on the events of the nodes.
//!
//! The events of one process arrive in the order in which it wrote them. There is no order between
//! the events of different processes. Every check holds under these two conditions alone, so timing
//! cannot cause a false alarm.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use thiserror::Error;

use super::process::Incarnation;
use crate::node_event::NodeEvent;

/// A safety property was violated: a correct Raft implementation cannot produce these events.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("safety violation: {0}")]
pub struct SafetyViolation(String);

impl SafetyViolation {
    /// A violation with this description.
    pub fn new(what: String) -> SafetyViolation {
        SafetyViolation(what)
    }
}

/// All events so far that later checks need.
#[derive(Debug, Default)]
pub struct SafetyChecks {
    lines: u64,
    incarnations: BTreeMap<(u64, u32), Reported>,
    stored: BTreeMap<u64, Stored>,
    /// The leader of each term, and the first node that reported it.
    leaders: BTreeMap<u64, (u64, u64)>,
    /// The durable votes of each term: voter and candidate.
    votes: BTreeMap<u64, BTreeMap<u64, u64>>,
    elected: BTreeSet<u64>,
}

/// The events of one incarnation.
#[derive(Debug, Default)]
struct Reported {
    loaded: Option<u64>,
    /// The number and the term of the latest leadership change.
    latest: (u64, u64),
}

/// The durable term and vote of a node.
#[derive(Clone, Copy, Debug, Default)]
struct Stored {
    term: u64,
    voted_for: Option<u64>,
}

/// How much was checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Checked {
    /// Events of all processes.
    pub lines: u64,
    /// Processes that reported them.
    pub processes: usize,
    /// Terms with a leader.
    pub leaders: usize,
    /// Terms in which the leader's durable votes were counted and are a majority.
    pub elected: usize,
}

macro_rules! require {
    ($holds:expr, $($broken:tt)*) => {
        if !$holds {
            return Err(SafetyViolation(format!($($broken)*)));
        }
    };
}

impl SafetyChecks {
    /// Checks an event.
    ///
    /// # Errors
    /// If the event violates a safety property.
    pub fn check(
        &mut self,
        incarnation: Incarnation,
        event: &NodeEvent,
    ) -> Result<(), SafetyViolation> {
        self.lines += 1;
        let me = incarnation.node;
        let reported = self
            .incarnations
            .entry((me, incarnation.number))
            .or_default();
        match *event {
            NodeEvent::Loaded {
                term, voted_for, ..
            } => {
                reported.loaded = Some(term);
                self.store(me, "loaded", Stored { term, voted_for })
            }
            NodeEvent::Durable {
                term, voted_for, ..
            } => self.store(me, "stored", Stored { term, voted_for }),
            NodeEvent::Leadership {
                change,
                term,
                leader,
                ..
            } => {
                // Two changes in quick succession may arrive in reverse order. Their numbers give
                // the true order.
                let (latest, its_term) = reported.latest;
                let in_order = if change > latest {
                    term >= its_term
                } else {
                    term <= its_term
                };
                require!(
                    in_order,
                    "node {me} went back from term {} to term {} without a restart",
                    its_term.max(term),
                    its_term.min(term)
                );
                reported.latest = reported.latest.max((change, term));
                let loaded = reported.loaded.unwrap_or(0);
                require!(
                    term >= loaded,
                    "node {me} is in term {term}, but its storage had term {loaded} when it started"
                );
                leader.map_or(Ok(()), |leader| self.lead(me, term, leader))
            }
            NodeEvent::Started { .. } | NodeEvent::Dropped { .. } | NodeEvent::Stopped { .. } => {
                Ok(())
            }
        }
    }

    /// The term and vote of `me` are durable. Neither may be reverted, not even by a crash.
    fn store(&mut self, me: u64, how: &str, now: Stored) -> Result<(), SafetyViolation> {
        let before = self.stored.insert(me, now).unwrap_or_default();
        require!(
            now.term >= before.term,
            "node {me} {how} term {}, although it had stored term {} before",
            now.term,
            before.term
        );
        require!(
            now.term > before.term
                || before.voted_for.is_none()
                || now.voted_for == before.voted_for,
            "node {me} {how} the vote {:?} in term {}, although it had stored {:?} before",
            now.voted_for,
            now.term,
            before.voted_for
        );
        if let Some(candidate) = now.voted_for {
            self.votes
                .entry(now.term)
                .or_default()
                .insert(me, candidate);
        }
        Ok(())
    }

    /// `me` reports the leader of a term. All nodes must report the same one (election safety,
    /// section 5.2), and a leader must have stored its own vote before.
    fn lead(&mut self, me: u64, term: u64, leader: u64) -> Result<(), SafetyViolation> {
        let (first, reporter) = *self.leaders.entry(term).or_insert((leader, me));
        require!(
            first == leader,
            "term {term} has two leaders: node {first} according to node {reporter}, \
             node {leader} according to node {me}"
        );
        let own_vote = self.votes.get(&term).and_then(|votes| votes.get(&me));
        require!(
            leader != me || own_vote == Some(&me),
            "node {me} leads term {term} without a durable vote of its own"
        );
        Ok(())
    }

    /// Checks that the leader of a term has a majority of durable votes. Call this after all nodes
    /// have reported the leader: each has reported its vote before.
    ///
    /// # Errors
    /// If the leader has fewer votes.
    pub fn check_elected(
        &mut self,
        term: u64,
        leader: u64,
        majority: usize,
    ) -> Result<(), SafetyViolation> {
        let votes = self.votes.get(&term).into_iter().flat_map(BTreeMap::values);
        let votes = votes.filter(|&&candidate| candidate == leader).count();
        require!(
            votes >= majority,
            "node {leader} leads term {term} with {votes} durable votes, \
             but a majority is {majority}"
        );
        self.elected.insert(term);
        Ok(())
    }

    /// How much was checked.
    pub fn checked(&self) -> Checked {
        Checked {
            lines: self.lines,
            processes: self.incarnations.len(),
            leaders: self.leaders.len(),
            elected: self.elected.len(),
        }
    }
}

#[cfg(test)]
mod tests;
