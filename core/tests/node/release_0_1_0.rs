//! Programs that were written for release 0.1.0 must compile: each `match` here has exactly the
//! variants of that release, and each struct exactly its fields.

use std::time::Duration;

use biglock::kv::{Command, Reply};
use biglock::raft::{
    AppendResult, Chunk, Conflict, GaveUp, HeartbeatRound, Members, Raft, ReadAnswer, ReadId,
    Settings, StepContext, Suffix, Verdict,
};
use biglock::{
    Change, Entry, HardState, Member, NodeId, Payload, Position, Refusal, RoleKind, SessionReply,
    SessionRequest, Snapshot, SnapshotHead, Stored, Term, Time,
};

const ONE: NodeId = NodeId(1);

fn of_change(change: &Change) -> (&'static str, NodeId) {
    match change {
        Change::AddLearner { id, address: _ } => ("add", *id),
        Change::Promote(id) => ("promote", *id),
        Change::Demote(id) => ("demote", *id),
        Change::Remove(id) => ("remove", *id),
    }
}

fn of_request(request: &SessionRequest) -> u64 {
    match request {
        SessionRequest::Open { patience } => patience.as_secs(),
        SessionRequest::Call {
            session,
            sequence: _,
            seen: _,
            command: _,
        }
        | SessionRequest::Close { session } => *session,
    }
}

fn of_reply(reply: &SessionReply) -> u64 {
    match reply {
        SessionReply::Opened { session } => *session,
        SessionReply::Done(reply) => reply.len() as u64,
        SessionReply::Expired | SessionReply::Forgotten | SessionReply::Closed => 0,
    }
}

fn of_refusal(why: Refusal) -> u8 {
    match why {
        Refusal::StaleTerm => 1,
        Refusal::VotedForAnother => 2,
        Refusal::LogBehind => 3,
        Refusal::LeaderAlive => 4,
    }
}

fn of_role(role: RoleKind) -> &'static str {
    match role {
        RoleKind::Follower => "follower",
        RoleKind::PreCandidate => "pre-candidate",
        RoleKind::Candidate => "candidate",
        RoleKind::Leader => "leader",
    }
}

fn of_answer(answer: AppendResult) -> u64 {
    match answer {
        AppendResult::Matched(index) => index,
        AppendResult::Conflict(Conflict { prev, term, first }) => {
            prev + first + term.map_or(0, |term| term.0)
        }
        AppendResult::Stale => 0,
    }
}

fn of_end(why: GaveUp) -> u8 {
    match why {
        GaveUp::NoQuorum => 1,
        GaveUp::StuckDisk => 2,
        GaveUp::Removed => 3,
    }
}

fn of_verdict(verdict: Verdict) -> u8 {
    match verdict {
        Verdict::Won => 1,
        Verdict::Refused => 2,
        Verdict::Superseded => 3,
        Verdict::TimedOut => 4,
        Verdict::AskAgain => 5,
    }
}

fn of_command(command: &Command) -> &str {
    match command {
        Command::Get { key }
        | Command::Put { key, value: _ }
        | Command::Append { key, value: _ }
        | Command::Delete { key }
        | Command::CompareAndSwap {
            key,
            expected: _,
            new: _,
        } => key,
    }
}

fn of_value(reply: &Reply) -> usize {
    match reply {
        Reply::Value(value) | Reply::Mismatch(value) => {
            value.as_ref().map_or(0, |value| value.len())
        }
        Reply::Done | Reply::Malformed => 0,
    }
}

#[test]
fn enums_can_be_matched_without_a_wildcard() {
    assert_eq!(of_change(&Change::Remove(ONE)), ("remove", ONE));
    assert_eq!(of_request(&SessionRequest::Close { session: 7 }), 7);
    assert_eq!(of_reply(&SessionReply::Opened { session: 7 }), 7);
    assert_eq!(of_refusal(Refusal::LeaderAlive), 4);
    assert_eq!(of_role(RoleKind::Leader), RoleKind::Leader.to_string());
    assert_eq!(of_answer(AppendResult::Matched(7)), 7);
    assert_eq!(
        (of_end(GaveUp::Removed), of_verdict(Verdict::AskAgain)),
        (3, 5)
    );
    assert_eq!(of_command(&Command::get("key")), "key");
    assert_eq!(of_value(&Reply::Value(Some("value".into()))), 5);
}

/// A program that drives the protocol by itself, with every field of its settings.
#[test]
fn structs_can_be_written_with_all_fields() {
    let member = Member {
        voter: true,
        address: String::new(),
    };
    let members: Members = [(ONE, member)].into_iter().collect();
    let settings = Settings {
        id: ONE,
        members: members.clone(),
        election_timeout_min: Duration::from_millis(150),
        election_timeout_max: Duration::from_millis(300),
        heartbeat: Duration::from_millis(30),
        pre_vote: true,
        check_quorum: true,
        lease: None,
        max_payload: 1000,
        max_in_flight: 16,
        max_unapplied: 1 << 20,
        max_reads: 16,
        snapshot_every: 1 << 20,
        keep_entries: 16,
    };
    let now = Time::ZERO;
    let mut raft = Raft::new(StepContext { now, random: 1 }, settings, Stored::default());
    let ballot = raft.campaign(StepContext { now, random: 1 });
    assert_eq!((raft.id(), ballot.is_pre_vote()), (ONE, true));

    let last = Position {
        term: Term(2),
        index: 3,
    };
    let head = SnapshotHead {
        last,
        time: now,
        members: members.clone(),
        length: 0,
    };
    let chunk = Chunk {
        last,
        head: Some(head),
        offset: 0,
        bytes: Default::default(),
    };
    let snapshot = Snapshot {
        last,
        time: now,
        members,
        data: Default::default(),
    };
    assert_eq!(chunk.head.map(|head| head.last), Some(snapshot.last));
    let entry = Entry {
        term: last.term,
        time: now,
        payload: Payload::Noop,
    };
    let suffix = Suffix {
        first: 1,
        entries: [entry].into_iter().collect(),
    };
    assert_eq!(suffix.entries.len(), 1);
    let HardState { term, voted_for } = raft.hard_state();
    assert_eq!((term, voted_for), (Term(0), None));
    let beat = HeartbeatRound {
        round: 1,
        sent: now,
    };
    assert!(beat > HeartbeatRound::default());
    let answer = ReadAnswer {
        id: ReadId(1),
        index: Some(1),
    };
    assert_eq!(answer.id, ReadId(1));
}
