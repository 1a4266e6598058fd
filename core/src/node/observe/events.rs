//! The events in the life of a node, for logs and diagrams: elections, votes, entries, snapshots.
//!
//! They follow from the difference between the states after two critical sections, so the protocol
//! knows nothing about them.

use std::fmt;

use crate::raft::{
    Body, GaveUp, HardState, Message, NodeId, Position, Raft, Refusal, Role, RoleKind, Term,
    VoteResult,
};

/// An event of a node. Its text completes a sentence about the node: "votes for node 3".
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// It asks the others whether it would win an election.
    PreVote,
    /// It starts an election in a new term.
    Election,
    /// It won the election.
    Leads,
    /// It learned of a later term.
    NewTerm(Term),
    /// It was in this role, and is a follower now.
    StepsDown(RoleKind, Option<GaveUp>),
    /// It received the first message of the leader of its term.
    Follows(NodeId),
    /// It votes for this node.
    Votes(NodeId),
    /// It refuses its vote to this node.
    Refuses(NodeId, Refusal),
    /// It answers the pre-vote of this node.
    AnswersPreVote(NodeId, VoteResult),
    /// It removed entries that differ from those of the leader. Its log now ends here.
    Replaces(Position),
    /// It appended the entries from the first to the second index.
    Appends(u64, u64),
    /// It knows that the entries up to this index are committed.
    Commits(u64),
    /// It took a snapshot that ends at this index.
    TakesSnapshot(u64),
    /// It received a snapshot that ends at this index.
    ReceivesSnapshot(u64),
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::PreVote => f.write_str("asks whether it would win an election"),
            Event::Election => f.write_str("starts an election and votes for itself"),
            Event::Leads => f.write_str("becomes leader"),
            Event::NewTerm(term) => write!(f, "enters {term}"),
            Event::StepsDown(was, why) => {
                write!(f, "becomes follower, was {was}")?;
                match why {
                    None => Ok(()),
                    Some(GaveUp::NoQuorum) => f.write_str(": a majority did not answer"),
                    Some(GaveUp::StuckDisk) => f.write_str(": its disk is stuck"),
                    Some(GaveUp::Removed) => f.write_str(": it was removed from the cluster"),
                }
            }
            Event::Follows(leader) => write!(f, "follows {leader}"),
            Event::Votes(candidate) => write!(f, "votes for {candidate}"),
            Event::Refuses(to, why) => write!(f, "refuses its vote to {to}: {why}"),
            Event::AnswersPreVote(to, VoteResult::Granted) => write!(f, "would vote for {to}"),
            Event::AnswersPreVote(to, VoteResult::Refused(why)) => {
                write!(f, "would not vote for {to}: {why}")
            }
            Event::AnswersPreVote(to, VoteResult::Removed { .. }) => {
                write!(f, "would not vote for {to}: it was removed")
            }
            Event::Replaces(Position { term, index }) => write!(
                f,
                "removes entries that the leader does not have; the last entry is {index} of {term}"
            ),
            Event::Appends(first, last) if first == last => write!(f, "appends entry {last}"),
            Event::Appends(first, last) => write!(f, "appends entries {first} to {last}"),
            Event::Commits(index) => write!(f, "commits up to entry {index}"),
            Event::TakesSnapshot(index) => write!(f, "takes a snapshot up to entry {index}"),
            Event::ReceivesSnapshot(index) => write!(f, "receives a snapshot up to entry {index}"),
        }
    }
}

/// The part of the state that events and counters describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Observed {
    pub(super) hard_state: HardState,
    role: RoleKind,
    campaign: Option<(Term, Option<u64>)>,
    pub(super) leader: Option<NodeId>,
    pub(super) leader_has_ended: bool,
    last: Position,
    pub(super) commit: u64,
    snapshot: u64,
}

impl Observed {
    fn of(raft: &Raft) -> Observed {
        Observed {
            hard_state: raft.hard_state(),
            role: raft.role().kind(),
            campaign: raft.campaign_running(),
            leader: raft.leader(),
            leader_has_ended: raft.leader_has_ended(),
            last: raft.log().last(),
            commit: raft.commit(),
            snapshot: raft.snapshot().map_or(0, |snapshot| snapshot.last.index),
        }
    }
}

/// Finds the events of a node: compares its state with that of the last call.
#[derive(Clone, Debug)]
pub struct EventFinder {
    /// The state at the last call.
    pub(super) seen: Observed,
    /// The last answer to a vote request. A candidate repeats its request to a voter that is in
    /// contact with a leader, and gets the same answer with each heartbeat interval.
    answered: Option<(NodeId, Term, Body)>,
}

impl EventFinder {
    /// Begins with the current state.
    pub fn new(raft: &Raft) -> EventFinder {
        EventFinder {
            seen: Observed::of(raft),
            answered: None,
        }
    }

    /// Reports what has changed since the last call.
    pub fn compare(&mut self, raft: &Raft, mut report: impl FnMut(Event)) {
        let now = Observed::of(raft);
        if now == self.seen {
            return;
        }
        let old = std::mem::replace(&mut self.seen, now);
        let me = raft.id();
        let HardState { term, voted_for } = now.hard_state;
        match now.campaign.filter(|_| now.campaign != old.campaign) {
            Some((_, Some(_attempt))) => report(Event::PreVote),
            Some((_, None)) => report(Event::Election),
            None if term != old.hard_state.term => report(Event::NewTerm(term)),
            None => {}
        }
        match (old.role, now.role) {
            (was, is) if was == is => {}
            (_, RoleKind::Leader) => report(Event::Leads),
            // Reported above.
            (_, RoleKind::PreCandidate | RoleKind::Candidate) => {}
            (was, RoleKind::Follower) => {
                let why = match raft.role() {
                    Role::Follower(follower) => follower.gave_up,
                    _ => None,
                };
                report(Event::StepsDown(was, why));
            }
        }
        if now.hard_state != old.hard_state
            && let Some(candidate) = voted_for
            && candidate != me
        {
            report(Event::Votes(candidate));
        }
        if now.leader != old.leader
            && let Some(leader) = now.leader
            && leader != me
        {
            report(Event::Follows(leader));
        }
        compare_logs(&old, &now, raft, report);
    }

    /// The event of sending this message, if it answers a vote request for the first time.
    #[inline(never)]
    pub fn answer(&mut self, message: &Message) -> Option<Event> {
        let event = match message.body.inner() {
            Body::PreVoteReply { answer, .. } => Event::AnswersPreVote(message.to, *answer),
            Body::VoteReply {
                answer: VoteResult::Refused(why),
            } => Event::Refuses(message.to, *why),
            _ => return None,
        };
        let answered = Some((message.to, message.term, message.body.clone()));
        (self.answered != answered).then(|| {
            self.answered = answered;
            event
        })
    }
}

fn compare_logs(old: &Observed, now: &Observed, raft: &Raft, mut report: impl FnMut(Event)) {
    // A node takes snapshots of committed entries.
    if now.snapshot > old.snapshot.max(old.commit) {
        report(Event::ReceivesSnapshot(now.snapshot));
    } else if now.snapshot > old.snapshot {
        report(Event::TakesSnapshot(now.snapshot));
    }
    if now.last != old.last {
        let before = raft.log().before().index;
        let first = old.last.index.max(before) + 1;
        if old.last.index > before && !raft.log().contains(old.last) {
            report(Event::Replaces(now.last));
        } else if first <= now.last.index {
            report(Event::Appends(first, now.last.index));
        }
    }
    if now.commit > old.commit {
        report(Event::Commits(now.commit));
    }
}
