//! Shorthand constructors for the messages, entries and log positions that models use.

use biglock::raft::{Body, HeartbeatRound, Refusal, VoteResult};
use biglock::{Entry, Message, NodeId, Payload, Position, Term, Time};
use bytes::Bytes;

/// Builds a message, usually on behalf of a node that the model does not run.
pub fn message(from: u64, to: u64, term: u64, body: Body) -> Message {
    Message {
        from: NodeId(from),
        to: NodeId(to),
        term: Term(term),
        body,
    }
}

/// A heartbeat from a leader with an empty log.
pub fn heartbeat(from: u64, to: u64, term: u64) -> Message {
    let body = Body::AppendEntries {
        prev: Position::default(),
        entries: Default::default(),
        commit: 0,
        beat: HeartbeatRound::default(),
    };
    message(from, to, term, body)
}

/// A vote request from a candidate with an empty log.
pub fn request(from: u64, to: u64, term: u64) -> Message {
    let last = Position::default();
    let handed_over = false;
    message(from, to, term, Body::RequestVote { last, handed_over })
}

/// A vote request to the node under test (node 1), from a candidate whose log ends at `last`.
pub(crate) fn request_with_log(from: u64, term: u64, last: Position) -> Message {
    let handed_over = false;
    message(from, 1, term, Body::RequestVote { last, handed_over })
}

/// A reply in which node `from` refuses to vote for the node under test (node 1).
pub(crate) fn refusal(from: u64, term: u64, why: Refusal) -> Message {
    let answer = VoteResult::Refused(why);
    message(from, 1, term, Body::VoteReply { answer })
}

/// An entry with a command.
pub fn command(term: u64, command: &'static str) -> Entry {
    Entry {
        term: Term(term),
        time: Time::ZERO,
        payload: Payload::Command(Bytes::from_static(command.as_bytes())),
    }
}

/// The no-op that a leader appends at the start of its term.
pub fn noop(term: u64) -> Entry {
    Entry {
        term: Term(term),
        time: Time::ZERO,
        payload: Payload::Noop,
    }
}

/// The log position with this term and index.
pub fn at(term: u64, index: u64) -> Position {
    Position {
        term: Term(term),
        index,
    }
}
