//! Promises of a voter to a leader (dissertation, 4.2.3 and 6.4.1), state that ends with a term,
//! and which replies count. These schedules were found by a review that searched for errors.

use std::time::Duration;

use biglock::raft::{
    Body, Change, ChangeRefused, MAX_REPLY_BYTES, Refusal, SessionReply, SessionRequest, Sessions,
    Snapshot, VoteResult,
};
use biglock::{NodeId, Position, Time, codec};
use biglock_doubles::cluster::{Cluster, HEARTBEAT, MIN, heartbeat, pre_vote, request_vote};
use bytes::Bytes;

fn protected(n: u64) -> Cluster {
    Cluster::with(n, |settings| {
        settings.check_quorum = true;
        settings.pre_vote = true;
    })
}

fn answer(cluster: &mut Cluster, from: u64, term: u64, body: Body) -> Option<VoteResult> {
    let sent = cluster.inject(2, from, term, body);
    sent.iter().find_map(|message| match message.body {
        Body::VoteReply { answer } => Some(answer),
        _ => None,
    })
}

fn handed_over() -> Body {
    Body::RequestVote {
        last: Position::default(),
        handed_over: true,
    }
}

/// "If a server receives a RequestVote request within the minimum election timeout of hearing from
/// a current leader, it does not ... grant its vote": also if another message has already updated
/// its term.
#[test]
fn a_vote_is_refused_while_there_is_a_leader_even_in_the_voters_term() {
    let mut cluster = protected(5);
    cluster.inject(2, 1, 1, heartbeat());
    cluster.inject(2, 5, 2, pre_vote(9));
    assert_eq!(cluster.term(2), 2, "a pre-vote of term 2 was here");
    let refused = Some(VoteResult::Refused(Refusal::LeaderAlive));
    let answered = answer(&mut cluster, 4, 2, request_vote());
    assert_eq!(
        answered, refused,
        "a node in contact with a leader refuses its vote"
    );
    assert_eq!(cluster.vote(2), None);
    cluster.pass(MIN);
    let granted = Some(VoteResult::Granted);
    assert_eq!(answer(&mut cluster, 4, 2, request_vote()), granted);
}

/// "It is acceptable ... for these servers to vote for a leadership transfer target": the leader
/// itself requested the election.
#[test]
fn a_vote_for_a_transfer_target_is_not_refused() {
    let mut cluster = protected(5);
    cluster.inject(2, 1, 1, heartbeat());
    let granted = Some(VoteResult::Granted);
    assert_eq!(answer(&mut cluster, 4, 2, handed_over()), granted);
}

/// TimeoutNow is valid only in the term of the leader that sent it. In a later term, it would not
/// void the lease of the new leader.
#[test]
fn a_timeout_now_request_ends_with_its_term() {
    let mut cluster = protected(5);
    cluster.inject(2, 1, 1, heartbeat());
    cluster.inject(2, 1, 1, Body::TimeoutNow);
    cluster.inject(2, 5, 2, pre_vote(9));
    cluster.time_out(2);
    let asks = |message: &&biglock::Message| matches!(message.body, Body::RequestVote { .. });
    assert_eq!(
        cluster.sent.iter().find(asks),
        None,
        "it campaigns without the transfer flag"
    );
}

/// "The leader must ... wait until the new server has caught up" (4.2.1). A learner that never
/// answered cannot be promoted: the cluster might be unable to commit the change that makes it a
/// voter, or any later change.
#[test]
fn a_learner_that_never_answered_is_not_promoted() {
    let mut cluster = Cluster::of(1);
    cluster.elect(1);
    let add = Change::AddLearner {
        id: NodeId(2),
        address: String::new(),
    };
    cluster
        .with_raft(1, |raft, at| raft.change_members(at, &add))
        .expect("it leads");
    let promote = Change::Promote(NodeId(2));
    let promoted = cluster.with_raft(1, |raft, at| raft.change_members(at, &promote));
    let catching_up = matches!(promoted, Err(ChangeRefused::CatchingUp { .. }));
    assert!(
        catching_up,
        "a learner that never answered does not vote: {promoted:?}"
    );
}

#[test]
fn an_evicted_session_tells_what_became_of_its_commands_until_it_is_forgotten() {
    let (reply, patience) = (Bytes::from(vec![0; 40 << 20]), Duration::from_secs(1));
    let call = |session, sequence, seen| SessionRequest::Call {
        session,
        sequence,
        seen,
        command: Bytes::new(),
    };
    for end in ["close", "expiry", "later evictions"] {
        let mut sessions = Sessions::default();
        let mut handle = |index, time, request| {
            let is_small = matches!(request, SessionRequest::Call { sequence: 5, .. });
            let length = if is_small { 1 } else { reply.len() };
            sessions.handle(index, time, &request, |_| reply.slice(..length))
        };
        let now = Time::ZERO;
        for session in 1..=if end == "later evictions" { 4 } else { 1 } {
            handle(session, now, SessionRequest::Open { patience });
            handle(9, now, call(session, 5, 2));
            handle(9, now, call(session, 2, 2));
            handle(9, now, call(session, 4, 2));
            assert_eq!(handle(9, now, call(session, 3, 2)), SessionReply::Expired);
            assert_eq!(handle(9, now, call(session, 1, 2)), SessionReply::Forgotten);
            assert_eq!(handle(9, now, call(session, 3, 4)), SessionReply::Closed);
            assert!(handle(9, now, call(session, 4, 5)) == SessionReply::Done(reply.clone()));
        }
        if end == "later evictions" {
            assert_eq!(handle(9, now, call(1, 4, 5)), SessionReply::Forgotten);
            assert_eq!(handle(9, now, call(1, 3, 4)), SessionReply::Closed);
            let small = SessionReply::Done(reply.slice(..1));
            assert_eq!(handle(9, now, call(1, 5, 6)), small);
        }
        if end != "expiry" {
            handle(9, now, SessionRequest::Close { session: 1 });
        }
        let later = now + patience * if end == "expiry" { 2 } else { 0 };
        assert_eq!(handle(9, later, call(1, 3, 4)), SessionReply::Expired);
    }
}

/// The size of the replies that clients have not confirmed is limited, so that the table always
/// fits into a snapshot. A client that never confirms replies loses its own session and no other.
#[test]
fn unconfirmed_replies_are_limited() {
    let mut sessions = Sessions::default();
    let patience = Duration::from_secs(3600);
    let mut time = Time::ZERO;
    let (honest, greedy) = (1..=100, 101);
    for index in 1..=greedy {
        sessions.handle(index, time, &SessionRequest::Open { patience }, |_| {
            unreachable!("nothing to run")
        });
    }
    let mut call = |sessions: &mut Sessions, session, sequence, reply: &Bytes| {
        time = time + HEARTBEAT;
        let command = Bytes::new();
        let request = SessionRequest::Call {
            session,
            sequence,
            seen: 1,
            command,
        };
        sessions.handle(greedy + sequence, time, &request, |_| reply.clone())
    };
    let (small, large) = (Bytes::from_static(b"ok"), Bytes::from(vec![7; 1 << 20]));
    for id in honest.clone() {
        call(&mut sessions, id, 1, &small);
    }
    let ended = (1..=2 * MAX_REPLY_BYTES / (1 << 20))
        .any(|sequence| call(&mut sessions, greedy, sequence, &large) == SessionReply::Expired);
    assert!(ended, "the total size of the stored replies is limited");
    for id in honest {
        let repeated = call(&mut sessions, id, 1, &large);
        assert_eq!(repeated, SessionReply::Done(small.clone()), "session {id}");
    }
    for id in 1..=2 {
        call(&mut sessions, id, 2, &Bytes::from(vec![7; 31 << 20]));
    }
    let bytes = codec::encode(&sessions).len() as u64;
    assert!(bytes <= MAX_REPLY_BYTES + (1 << 20), "{bytes}");
    let back: Sessions = codec::decode(&codec::encode(&sessions)).expect("it comes back");
    assert_eq!(back, sessions);
}

/// "The leader retries ... indefinitely" (5.3), but an unreachable follower that needs a snapshot
/// gets one chunk per heartbeat, not a whole window.
#[test]
fn an_unreachable_follower_gets_one_snapshot_chunk_at_a_time() {
    let mut cluster = Cluster::with(3, |settings| {
        settings.max_payload = 1024;
        settings.keep_entries = 0;
    });
    cluster.time_out(1);
    cluster.deliver_without(&[3]);
    for _ in 0..4 {
        cluster.propose(1, b"x");
    }
    cluster.deliver_without(&[3]);
    cluster.with_raft(1, |raft, _| {
        raft.set_applied(raft.commit());
        let head = raft.snapshot_head(raft.commit());
        let (last, time, members) = head.expect("it is applied");
        raft.compact(Snapshot {
            last,
            time,
            members,
            data: Bytes::from(vec![7; 100_000]),
        });
    });
    let mut chunks = Vec::new();
    for _ in 0..8 {
        let before = cluster.sent.len();
        cluster.heartbeat(1);
        let to_dead = |m: &&biglock::Message| {
            m.to == NodeId(3)
                && matches!(&m.body, Body::InstallSnapshot { chunk, .. } if !chunk.bytes.is_empty())
        };
        chunks.push(cluster.sent[before..].iter().filter(to_dead).count());
        cluster.deliver_without(&[3]);
    }
    let leading = cluster.raft(1).role().leading().expect("it leads");
    assert!(leading.sends_snapshots(), "{chunks:?}");
    assert!(chunks[3..].iter().all(|&many| many <= 1), "{chunks:?}");
}
