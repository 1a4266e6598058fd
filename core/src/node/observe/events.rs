//! The events in the life of a node, for logs and pictures: elections, votes, entries, snapshots.
//!
//! They follow from the difference between the states after two critical sections, so the protocol
//! knows nothing about them.

use std::fmt;

use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};

use super::{LostLeader, Stopped};
use crate::Outside;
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

/// Finds the events of a node: compares its state with that of the last call.
#[derive(Clone, Debug)]
pub struct EventFinder {
    seen: Seen,
    /// The last answer to a vote request. A candidate repeats its request to a voter that is in
    /// contact with a leader, and gets the same answer with each heartbeat interval.
    answered: Option<(NodeId, Term, Body)>,
}

/// The part of the state that events describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Seen {
    hard_state: HardState,
    role: RoleKind,
    campaign: Option<(Term, Option<u64>)>,
    leader: Option<NodeId>,
    last: Position,
    commit: u64,
    snapshot: u64,
}

impl Seen {
    fn of(raft: &Raft) -> Seen {
        Seen {
            hard_state: raft.hard_state(),
            role: raft.role().kind(),
            campaign: raft.campaign_running(),
            leader: raft.leader(),
            last: raft.log().last(),
            commit: raft.commit(),
            snapshot: raft.snapshot().map_or(0, |snapshot| snapshot.last.index),
        }
    }
}

impl EventFinder {
    /// Begins with the current state.
    pub fn new(raft: &Raft) -> EventFinder {
        EventFinder {
            seen: Seen::of(raft),
            answered: None,
        }
    }

    /// Reports what has changed since the last call.
    pub fn compare(&mut self, raft: &Raft, mut report: impl FnMut(Event)) {
        let now = Seen::of(raft);
        if now == self.seen {
            return;
        }
        let old = std::mem::replace(&mut self.seen, now);
        let me = raft.id();
        let HardState { term, voted_for } = now.hard_state;
        let campaigns = now.campaign.filter(|_| now.campaign != old.campaign);
        match campaigns {
            Some((_, Some(_))) => report(Event::PreVote),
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
                    Role::Follower(following) => following.gave_up,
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
    pub fn answer(&mut self, message: &Message) -> Option<Event> {
        let event = match message.body.request() {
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

fn compare_logs(old: &Seen, now: &Seen, raft: &Raft, mut report: impl FnMut(Event)) {
    if now.snapshot > old.snapshot {
        // A node takes snapshots of committed entries.
        report(match now.snapshot > old.commit {
            true => Event::ReceivesSnapshot(now.snapshot),
            false => Event::TakesSnapshot(now.snapshot),
        });
    }
    let log = raft.log();
    let before = log.before().index;
    let kept = old.last.index <= before || log.term_at(old.last.index) == Some(old.last.term);
    if !kept {
        report(Event::Replaces(now.last));
    } else if now.last.index > old.last.index.max(before) {
        let first = old.last.index.max(before) + 1;
        report(Event::Appends(first, now.last.index));
    }
    if now.commit > old.commit {
        report(Event::Commits(now.commit));
    }
}

/// The events of one critical section.
#[derive(Debug, Default)]
pub struct Events {
    /// The term of the node at the end of the section.
    term: Term,
    all: Vec<Event>,
    /// Set in the section that lost the leader.
    lost: Option<Box<LostLeader>>,
    /// Set in the section that stopped the node.
    stopped: Option<Box<Stopped>>,
}

impl Events {
    /// Adds the loss of the leader, which is logged even if the log does not want other events.
    pub(super) fn with_loss(self, lost: Option<LostLeader>) -> Events {
        let lost = lost.map(Box::new);
        Events { lost, ..self }
    }

    /// Logs what a section of this node changed. The log may block, so this takes the thread's
    /// permission. Call it before the messages of the section leave. Then each line comes after
    /// those about its causes, also in the log of several nodes.
    pub(super) fn log(&self, _: &Outside, node: NodeId) {
        // This may run because the subscriber panicked. A second panic would end the process.
        if std::thread::panicking() {
            return;
        }
        if let Some(LostLeader {
            leader, term, why, ..
        }) = self.lost.as_deref()
        {
            let (node, term, leader) = (node.0, term.0, leader.0);
            tracing::info!(
                target: LOG_TARGET,
                node, term, leader, message = %format_args!("lost its leader: {why}")
            );
        }
        let (NodeId(node), Term(term)) = (node, self.term);
        for event in &self.all {
            // The line about the leadership has the same content.
            if !matches!(event, Event::Follows(_)) {
                tracing::debug!(target: LOG_TARGET, node, term, message = %event);
            }
        }
        if let Some(why) = &self.stopped {
            tracing::debug!(target: LOG_TARGET, node, term, message = %why);
        }
    }
}

/// Finds the events that a node logs. Costs nothing unless the log wants them.
pub(super) struct EventLog {
    finder: Option<EventFinder>,
    stopped: bool,
}

impl EventLog {
    pub(super) fn new(raft: &Raft) -> EventLog {
        EventLog {
            finder: wanted().then(|| EventFinder::new(raft)),
            stopped: false,
        }
    }

    /// The events of the section that ends now, in which the node decided to send these messages.
    pub(super) fn take(
        &mut self,
        raft: &Raft,
        messages: &[Message],
        stopped: Option<&Stopped>,
    ) -> Events {
        if !wanted() {
            self.finder = None;
            return Events::default();
        }
        let finder = self.finder.get_or_insert_with(|| EventFinder::new(raft));
        let mut all = Vec::new();
        finder.compare(raft, |event| all.push(event));
        all.extend(messages.iter().filter_map(|message| finder.answer(message)));
        let is_new = stopped.is_some() && !std::mem::replace(&mut self.stopped, true);
        Events {
            term: raft.term(),
            all,
            lost: None,
            stopped: stopped.filter(|_| is_new).cloned().map(Box::new),
        }
    }
}

/// Logs that a node was removed from its cluster, or belongs to it again.
pub(super) fn log_removal(_: &Outside, node: NodeId, removed: bool) {
    let node = node.0;
    match removed {
        true => tracing::warn!(
            target: LOG_TARGET, node,
            "this node was removed from the cluster: stop it; to add it again, start it with an \
             empty data folder"
        ),
        false => tracing::info!(target: LOG_TARGET, node, "this node belongs to the cluster again"),
    }
}

/// Whether any subscriber may want debug lines. This reads one number and calls no subscriber,
/// which could block: the caller holds the lock.
fn wanted() -> bool {
    STATIC_MAX_LEVEL >= LevelFilter::DEBUG && LevelFilter::current() >= LevelFilter::DEBUG
}

/// The log target of these lines. Node and term come first, so that the lines are easy to compare.
const LOG_TARGET: &str = "biglock::node";

/// Logs that a node starts, and with how much of the log.
pub(super) fn log_start(_: &Outside, raft: &Raft) {
    let (node, term) = (raft.id().0, raft.term().0);
    let data = match raft.log().last().index {
        0 if term == 0 => "no data".into(),
        last => format!("a log up to entry {last}"),
    };
    tracing::debug!(target: LOG_TARGET, node, term, message = %format_args!("starts with {data}"));
}
