//! The values that the checks write and send.

use std::time::Duration;

use bytes::Bytes;

use crate::Time;
use crate::raft::{
    AppendResult, Body, Chunk, ClusterId, Conflict, Entry, ExpectedIdentity, HeartbeatRound,
    Introduction, Member, Members, NodeId, Payload, Position, Refusal, Registry, SessionRequest,
    SnapshotHead, StateVersion, StorageId, Term, VoteResult,
};

/// Arbitrary bytes, which depend on the seed.
pub(super) fn data(seed: u64, length: usize) -> Bytes {
    let mut bytes = vec![0; length];
    fastrand::Rng::with_seed(seed).fill(&mut bytes);
    bytes.into()
}

/// A term or node ID that needs 63 bits. A storage that keeps such values in smaller integers or in
/// floating point corrupts this value, and fails the check.
pub(super) const WIDE: u64 = (1 << 62) + 1;

pub(super) fn initial_members() -> Members {
    Members::voting([1, 2, 3].map(NodeId))
}

/// The initial members, plus a learner with an address.
pub(super) fn later_members() -> Members {
    let member = |id| Member {
        voter: id < 4,
        address: if id < 4 { "" } else { "127.0.0.1:4" }.into(),
    };
    let members = [1, 2, 3, WIDE].map(|id| (NodeId(id), member(id)));
    members.into_iter().collect()
}

/// A registry whose members and storage IDs depend on `number`.
pub(super) fn registry(number: u64) -> Registry {
    let other = NodeId(2 + number % 5);
    let folders = [(NodeId(1), Some(StorageId(!number))), (other, None)];
    Registry {
        cluster: ClusterId(u64::MAX - 1),
        folders: folders.into(),
    }
}

/// The number of payload kinds that the sample [entries](entry) cycle through.
pub(super) const KINDS: u64 = 8;

/// The entry with this term and index.
pub(super) fn entry(term: Term, index: u64) -> Entry {
    let command = data(term.0 << 32 | index, 40);
    let payload = match index % KINDS {
        0 => Payload::Command(Bytes::new()),
        1 => Payload::Noop,
        2 => Payload::Command(command),
        3 => Payload::Members(later_members()),
        4 => Payload::Registry(registry(index).into()),
        5 => Payload::StateVersion(StateVersion::LATEST),
        6 => {
            let patience = Duration::from_nanos(60_000_000_001);
            Payload::Session(SessionRequest::Open { patience }.into())
        }
        _ => Payload::Session(Box::new(SessionRequest::Call {
            session: index - 1,
            sequence: 2,
            seen: 1,
            command,
        })),
    };
    Entry {
        term,
        time: time_of(index),
        payload,
    }
}

/// An entry with a command of this length.
pub(super) fn command(term: Term, index: u64, length: usize) -> Entry {
    Entry {
        term,
        time: time_of(index),
        payload: Payload::Command(data(index, length)),
    }
}

fn time_of(index: u64) -> Time {
    // Cap the seconds, so that the multiplication cannot overflow.
    let seconds = index.min(1 << 32);
    Time::from_nanos(seconds * 1_000_000_007 + (index - seconds))
}

pub(super) fn head(last: Position, length: usize) -> SnapshotHead {
    SnapshotHead {
        last,
        time: time_of(last.index),
        members: later_members(),
        length: length as u64,
    }
}

/// The term of all messages.
pub(super) const TERM: Term = Term(7);

const LAST: Position = Position {
    term: Term(6),
    index: 1 << 32,
};

const ROUND: HeartbeatRound = HeartbeatRound {
    round: (1 << 57) + 1,
    sent: Time::from_nanos(1_000_000_007),
};

fn append(entries: impl IntoIterator<Item = Entry>) -> Body {
    Body::AppendEntries {
        prev: LAST,
        entries: entries.into_iter().collect(),
        commit: 5,
        beat: ROUND,
    }
}

/// An AppendEntries with `count` commands of `length` bytes each.
pub(super) fn commands(count: usize, length: usize) -> Body {
    append((0..count as u64).map(|index| Entry {
        payload: Payload::Command(data(index, length)),
        ..entry(TERM, 1)
    }))
}

/// The first chunk of a snapshot.
pub(super) fn chunk(length: usize) -> Body {
    let chunk = Chunk {
        last: LAST,
        head: Some(head(LAST, length + 1)),
        offset: 0,
        bytes: data(0, length),
    };
    Body::InstallSnapshot { chunk, beat: ROUND }
}

pub(super) fn addressed(request: Body) -> Body {
    let to = ExpectedIdentity {
        cluster: Some(ClusterId(u64::MAX - 1)),
        folder: Some(StorageId(9)),
    };
    let request = Box::new(request);
    Body::Addressed { to, request }
}

/// A short message of each kind.
pub(super) fn bodies() -> Vec<Body> {
    let (last, beat, attempt, read) = (LAST, ROUND, 3, u64::MAX - 1);
    let reply = |answer| Body::AppendReply { beat, answer };
    let mut bodies = vec![
        Body::PreVote { attempt, last },
        Body::PreVoteReply {
            attempt,
            answer: VoteResult::Refused(Refusal::LogBehind),
        },
        Body::RequestVote {
            last,
            handed_over: true,
        },
        Body::VoteReply {
            answer: VoteResult::Granted,
        },
        append([]),
        reply(AppendResult::Matched(last.index)),
        reply(AppendResult::Conflict(Conflict {
            prev: 9,
            term: Some(last.term),
            first: 4,
        })),
        chunk(20),
        Body::SnapshotReply {
            last,
            received: 20,
            beat,
        },
        Body::TimeoutNow,
        Body::ReadIndex { read },
        Body::ReadIndexReply { read, index: None },
        addressed(reply(AppendResult::Stale)),
        addressed(commands(2, 3)),
        Body::Introduction(Introduction {
            cluster: Some(ClusterId(8)),
            folder: Some(StorageId(9)),
            member: true,
            yours: None,
            asks: true,
        }),
    ];
    bodies.extend((1..=KINDS).map(|index| append([entry(TERM, index)])));
    bodies
}
