//! A plain `Raft` value with its disk, and short ways to write its messages.

use std::time::Duration;

use biglock_base::Time;
use biglock_raft::{
    AppendResult, Ballot, Body, Entry, HardState, HeartbeatRound, Members, Message,
};
use biglock_raft::{NodeId, Payload, Position, Raft, RoleKind, Settings, StepContext, Stored};
use biglock_raft::{Term, VoteResult};

/// Node 1. A log is written as the terms of its entries.
pub(super) struct Server {
    pub(super) raft: Raft,
    pub(super) disk: Stored,
    /// The messages that the latest input has caused.
    pub(super) sent: Vec<Message>,
    pub(super) at: StepContext,
    ballot: Option<Ballot>,
}

impl Server {
    /// One of five, in term 3. A leader has also appended an entry of its term to `log`.
    pub(super) fn new(role: RoleKind, log: &[u64]) -> Server {
        let term = Term(if role == RoleKind::Follower { 3 } else { 2 });
        let voted_for = None;
        let disk = Stored::new(HardState { term, voted_for }).with_entries(entries(log));
        let mut server = Server::start(5, disk);
        if role != RoleKind::Follower {
            server.campaign();
        }
        if role == RoleKind::Leader {
            server.receive(2, 3, GRANTED);
            server.receive(3, 3, GRANTED);
        }
        assert_eq!(
            server.role(),
            role,
            "a campaign wins with three votes of five"
        );
        server
    }

    /// Node 1 of `size`, with the state of this disk.
    pub(super) fn start(size: u64, disk: Stored) -> Server {
        let mut settings = Settings::new(NodeId(1), Members::voting((1..=size).map(NodeId)));
        // Figure 2 has neither extension.
        (settings.pre_vote, settings.check_quorum) = (false, false);
        let (now, random) = (Time::ZERO, 0);
        let at = StepContext { now, random };
        let raft = Raft::new(at, settings, disk.clone());
        Server {
            raft,
            disk,
            sent: Vec::new(),
            at,
            ballot: None,
        }
    }

    pub(super) fn campaign(&mut self) {
        self.at.now = self.raft.election_deadline().expect("its timer runs");
        self.ballot = Some(self.raft.campaign(self.at));
        self.flush();
    }

    /// Handles a message, but writes and sends nothing yet.
    pub(super) fn handle(&mut self, from: u64, term: u64, body: Body) {
        // Time passes, so that each reset of the timer changes the deadline.
        self.at.now = self.at.now + Duration::from_millis(1);
        let (from, to, term) = (NodeId(from), NodeId(1), Term(term));
        self.raft.receive(
            self.at,
            Message {
                from,
                to,
                term,
                body,
            },
        );
        if let Some(ballot) = self.ballot.take() {
            self.ballot = self.raft.count_votes(self.at, ballot);
        }
    }

    /// Handles a message completely. Returns whether the server has replied with success.
    pub(super) fn receive(&mut self, from: u64, term: u64, body: Body) -> bool {
        self.handle(from, term, body);
        self.flush();
        self.sent.iter().any(|it| it.body == GRANTED) || self.confirmed().is_some()
    }

    pub(super) fn flush(&mut self) {
        while let Some(write) = self.raft.take_write() {
            self.disk.apply(write.batch);
            self.raft.written(write.id);
        }
        self.sent = self.raft.take_messages();
    }

    /// The index that the latest reply confirms.
    pub(super) fn confirmed(&self) -> Option<u64> {
        match self.sent.last()?.body {
            Body::AppendReply {
                answer: AppendResult::Matched(index),
                ..
            } => Some(index),
            _ => None,
        }
    }

    pub(super) fn role(&self) -> RoleKind {
        self.raft.role().kind()
    }

    pub(super) fn log(&self) -> Vec<u64> {
        self.raft.log().iter().map(|(_, it)| it.term.0).collect()
    }
}

pub(super) const GRANTED: Body = Body::VoteReply {
    answer: VoteResult::Granted,
};

/// The request of a candidate with this log.
pub(super) fn request_vote(log: &[u64]) -> Body {
    let (last, handed_over) = (end_of(log), false);
    Body::RequestVote { last, handed_over }
}

/// The request of a leader whose log has `new` after `before`.
pub(super) fn append(before: &[u64], new: &[u64], commit: u64) -> Body {
    Body::AppendEntries {
        prev: end_of(before),
        entries: entries(new).into(),
        commit,
        beat: HeartbeatRound::default(),
    }
}

pub(super) fn matched(index: u64) -> Body {
    let (beat, answer) = (HeartbeatRound::default(), AppendResult::Matched(index));
    Body::AppendReply { beat, answer }
}

fn end_of(log: &[u64]) -> Position {
    let (term, index) = (Term(log.last().copied().unwrap_or(0)), log.len() as u64);
    Position { term, index }
}

fn entries(terms: &[u64]) -> Vec<Entry> {
    let entry = |term: &u64| Entry {
        term: Term(*term),
        time: Time::ZERO,
        payload: Payload::Noop,
    };
    terms.iter().map(entry).collect()
}
