//! Finds the actions that explain a critical section, in the order in which a section performs
//! them.

use biglock::node::{Mark, TracedState};
use biglock::{NodeId, RoleKind, Term};

use super::{Action, Cluster, Log, Node, Refused, refused};

/// Explains how one section changed `node`.
pub(super) fn explain(
    cluster: &mut Cluster,
    id: NodeId,
    node: Node,
    now: &TracedState,
    entries: &[Mark],
) -> Result<Vec<Action>, Refused> {
    let mut step = Step {
        cluster,
        id,
        since: node.term,
        node,
        entries,
        done: Vec::new(),
    };
    if step.node.stopped {
        // Later changes of a stopped node are visible to no other node.
        return Ok(step.done);
    }
    // The order within a section: term, role, log, disk, commit index.
    let (term, vote) = (now.hard_state.term, now.hard_state.voted_for);
    let role = match now.role {
        // A request for pre-votes changes no state of figure 2. A candidate that sends one has
        // waited too long for its votes.
        RoleKind::PreCandidate if term == step.node.term => step.node.role,
        RoleKind::PreCandidate => RoleKind::Follower,
        role => role,
    };
    if term < step.node.term {
        return step.refuse(format!(
            "goes back from {} to {term}: terms only grow (5.1)",
            step.node.term
        ));
    }
    let stands = matches!(role, RoleKind::Candidate | RoleKind::Leader);
    if term > step.node.term {
        if stands && vote == Some(id) {
            step.timeout(term)?
        } else {
            step.update_term(term)?
        }
    }
    if vote != step.node.vote {
        step.grant_vote(vote)?;
    }
    if role == RoleKind::Leader && step.node.role != RoleKind::Leader {
        step.become_leader(now.hard_state_durable)?;
    }
    if (step.node.role, role) == (RoleKind::Candidate, RoleKind::Follower)
        && !step.cluster.elections.contains_key(&term)
        && step
            .cluster
            .named
            .values()
            .any(|voters| !voters.contains(&id))
    {
        // The voters may have answered that the candidate was removed.
        step.step_down();
    }
    let log = Log::of(now);
    let moved = log.before != step.node.log.before;
    if step.node.role == RoleKind::Leader {
        step.client_requests(&log)?;
    } else if log.last() != step.node.log.last()
        || log.differs_at(&step.node.log) <= log.last().index
        || role == RoleKind::Follower && step.node.role == RoleKind::Candidate
    {
        step.accept_entries(&log, now)?;
    }
    step.persist(now)?;
    if now.commit > step.node.commit {
        match step.node.role {
            RoleKind::Leader => step.advance_commit(now.commit)?,
            _ => step.learn_commit(now.commit)?,
        }
    } else if now.commit < step.node.commit {
        return step.refuse(format!(
            "lowers its commit index from {} to {}: committed entries stay committed (5.3)",
            step.node.commit, now.commit
        ));
    }
    if step.node.role == RoleKind::Leader && role == RoleKind::Follower {
        step.step_down();
    }
    if moved {
        step.compact(&log)?;
    }
    step.settle(role, now)
}

/// A section, and the part of it that is already explained.
pub(super) struct Step<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) id: NodeId,
    /// The term in which the section began.
    pub(super) since: Term,
    pub(super) node: Node,
    pub(super) entries: &'a [Mark],
    pub(super) done: Vec<Action>,
}

impl Step<'_> {
    pub(super) fn refuse<T>(&self, why: String) -> Result<T, Refused> {
        Err(refused(self.id, why))
    }

    /// Refuses the step, but a later record of another node may allow it.
    pub(super) fn lacks<T>(&self, why: String) -> Result<T, Refused> {
        let missing = true;
        let node = self.id;
        Err(Refused { node, why, missing })
    }

    pub(super) fn voters(&self) -> &[NodeId] {
        self.node.voters()
    }

    /// Checks that nothing else has changed.
    fn settle(mut self, role: RoleKind, now: &TracedState) -> Result<Vec<Action>, Refused> {
        if self.node.role != role {
            return self.refuse(format!(
                "becomes a {role} in {}, in which it is a {}: figure 4 has no such step",
                self.node.term, self.node.role
            ));
        }
        if self.voters().is_empty() {
            // A node that waits to be added has no voters yet, and those of a node with an
            // incomplete history were unknown until now.
            self.node.members = vec![(now.before.index, now.voters.clone())];
        }
        self.node.record_first_voters();
        self.node.check_voters(self.id, now)?;
        self.node.stopped = now.stopped;
        self.cluster.nodes.insert(self.id, self.node);
        Ok(self.done)
    }
}
