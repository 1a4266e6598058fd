//! Efficiency that the paper leaves open: no unnecessary messages, requests, replies or bytes.

use std::time::Duration;

use biglock::raft::{AppendResult, Body, Change, Conflict, Members, Payload};
use biglock::{NodeId, Term, Time};
use biglock_doubles::cluster::{
    Cluster, MIN, append, append_of, appended, as_append, granted, heartbeat, last, matched,
    request_vote_with,
};

/// A follower receives one probe. New entries wait until it answers.
#[test]
fn a_probed_follower_receives_nothing_until_it_answers() {
    let mut cluster = Cluster::of(3);
    cluster.time_out(1);
    cluster.deliver_votes(1);
    cluster.wire.clear();
    for _ in 0..3 {
        cluster.propose(1, b"x");
    }
    assert_eq!(cluster.wire, [], "both have been asked");
    let answer = cluster.inject(1, 2, 1, matched(0));
    let sent: Vec<_> = answer.iter().map(append_of).collect();
    assert_eq!(sent, [((0, 0), vec![1; 4], 0)]);
}

/// After a conflict the leader continues after its own last entry of that term, not later and not
/// earlier (5.3).
#[test]
fn after_a_conflict_the_leader_skips_to_the_last_possible_match() {
    // The leader's log: 1 1 2 2 2 4. The follower's: 1 1 2 3 3 3 3, or 1 1 2 2 2 2 2.
    for (term, first, next) in [(Some(3), 4, 4), (Some(2), 3, 6), (None, 3, 3)] {
        let terms = vec![1, 1, 2, 2, 2, 4, 4];
        let mut cluster = Cluster::with_logs(3, |_| {}, |_| terms.clone());
        cluster.time_out(1);
        cluster.deliver_votes(1);
        let conflict = Conflict {
            prev: 7,
            term: term.map(Term),
            first,
        };
        let answer = cluster.inject(1, 2, 5, appended(AppendResult::Conflict(conflict)));
        let ((prev, _), sent, _) = append_of(&answer[0]);
        assert_eq!(prev + 1, next, "{conflict:?}");
        assert_eq!(sent.len() as u64, 9 - next, "all from there on");
    }
}

/// The first probe to a new member asks about the last entry before the change.
#[test]
fn a_new_member_is_probed_at_the_end_of_the_log() {
    let mut cluster = Cluster::with(4, |settings| {
        settings.members = match settings.id.0 {
            4 => Members::default(),
            _ => Members::voting((1..=3).map(NodeId)),
        };
    });
    cluster.elect(1);
    for _ in 0..5 {
        cluster.propose(1, b"x");
    }
    cluster.deliver_all();
    let end = cluster.end(1);
    let (id, address) = (NodeId(4), String::new());
    let add = Change::AddLearner { id, address };
    let began = cluster.with_raft(1, |raft, at| raft.change_members(at, &add));
    assert_eq!(began.map(|at| at.index), Ok(end + 1));
    let to = cluster.between(1, 4);
    let asked: Vec<u64> = to.iter().map(|asked| append_of(asked).0.0).collect();
    assert_eq!(asked, [end + 1]);
}

/// New entries are answered once, when they are durable. Later writes cause no further reply.
#[test]
fn new_entries_are_acknowledged_once() {
    let mut cluster = Cluster::of(3);
    cluster.inject(1, 2, 1, heartbeat());
    cluster.stuck = Some(1);
    assert_eq!(cluster.inject(1, 2, 1, append(&[], &[1], 0)), []);
    let before = cluster.sent.len();
    cluster.finish_one_write(1);
    let output: Vec<_> = cluster.sent[before..].iter().map(|m| &m.body).collect();
    assert_eq!(output, [&matched(1)]);
    // Write something else: the vote that the follower still has in this term.
    cluster.stuck = None;
    let other = request_vote_with(last(&[1]));
    let output = cluster.inject(1, 3, 1, other);
    let output: Vec<_> = output.iter().map(|m| &m.body).collect();
    assert_eq!(output, [&granted()]);
}

/// The numbers of entries in the messages on their way to server 2.
fn sizes(cluster: &Cluster) -> Vec<usize> {
    let messages = cluster.between(1, 2);
    messages
        .iter()
        .map(|sent| append_of(sent).1.len())
        .collect()
}

/// Commands that arrive while a message is on its way to a near follower share the next one.
#[test]
fn under_load_a_message_has_all_entries_that_waited_for_the_last_reply() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    let round_trip = Duration::from_micros(100);
    for many in [1, 8, 100] {
        cluster.pass(round_trip);
        for _ in 0..=many {
            cluster.propose(1, b"x");
        }
        assert_eq!(sizes(&cluster), [1], "the first one does not wait");
        cluster.deliver(1, 2);
        cluster.deliver(2, 1);
        assert_eq!(sizes(&cluster), [many]);
        cluster.deliver_all();
        assert_eq!(cluster.commit(1), cluster.end(1));
    }
    // Entries that fill a message have no reason to wait.
    cluster.pass(round_trip);
    let half = cluster.raft(1).settings().max_payload / 2;
    let command = vec![7; half];
    for sent in [1, 1, 3, 3, 5] {
        cluster.propose(1, &command);
        assert_eq!(sizes(&cluster), vec![1; sent]);
    }
}

/// A reply from a distant follower is not worth the wait.
#[test]
fn commands_for_a_distant_follower_leave_at_once() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    cluster.heartbeat(1);
    cluster.pass(Duration::from_millis(50));
    cluster.deliver_all();
    for _ in 0..8 {
        cluster.propose(1, b"x");
    }
    assert_eq!(sizes(&cluster), [1; 8]);
}

/// A lost message does not hold up later commands until the next heartbeat.
#[test]
fn a_command_after_a_lost_message_shows_the_loss() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    cluster.pass(Duration::from_micros(100));
    for _ in 0..3 {
        cluster.propose(1, b"lost");
    }
    assert_eq!(sizes(&cluster), [1], "the others wait for the reply");
    cluster.wire.clear();
    cluster.pass(Duration::from_millis(1));
    cluster.propose(1, b"x");
    cluster.deliver_all();
    assert_eq!(cluster.commit(1), cluster.end(1));
}

// ---- Reads ----

/// The round numbers of the heartbeats that were sent since `from`.
fn rounds(cluster: &Cluster, since: usize) -> Vec<u64> {
    let round = |body: &Body| match body {
        Body::AppendEntries { beat, .. } => Some(beat.round),
        _ => None,
    };
    let output = cluster.sent[since..].iter();
    let mut rounds: Vec<u64> = output.filter_map(|m| round(&m.body)).collect();
    rounds.dedup();
    rounds
}

/// A repeated request starts no new round. A request for a later read is served with the next
/// round.
#[test]
fn a_repeated_read_request_starts_no_new_round() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    let before = cluster.sent.len();
    for _ in 0..2 {
        cluster.inject(1, 3, 1, Body::ReadIndex { read: 4 });
    }
    cluster.deliver_all();
    let began = rounds(&cluster, before);
    assert_eq!(began.len(), 1, "{began:?}");
    let before = cluster.sent.len();
    for read in [5, 5, 6, 6] {
        cluster.inject(1, 3, 1, Body::ReadIndex { read });
    }
    let began = rounds(&cluster, before);
    assert_eq!(began.len(), 1, "{began:?}");
    cluster.lose(|m| m.to.0 == 3);
    cluster.deliver_all();
    let replies = cluster.sent[before..].iter();
    let replies: Vec<u64> = replies
        .filter_map(|m| match m.body {
            Body::ReadIndexReply { read, .. } => Some(read),
            _ => None,
        })
        .collect();
    assert_eq!(replies, [5, 6]);
    let began = rounds(&cluster, before);
    assert_eq!(began.len(), 2, "{began:?}");
}

/// If a lease makes the read immediate (6.4.1), the reader still receives the commit index if it
/// does not know it yet.
#[test]
fn a_reader_receives_the_commit_index_if_it_lacks_it() {
    let mut cluster = Cluster::with(3, |settings| {
        settings.check_quorum = true;
        settings.lease = Some(MIN / 2);
    });
    cluster.elect(1);
    cluster.heartbeat(1);
    cluster.deliver_all();
    let asks = |read, cluster: &mut Cluster| {
        let output = cluster.inject(1, 3, 1, Body::ReadIndex { read });
        cluster.wire.clear();
        let names: Vec<_> = output.iter().map(|m| m.body.name()).collect();
        (names, output.last().and_then(as_append))
    };
    assert_eq!(asks(1, &mut cluster), (vec!["ReadIndexReply"], None));
    let index = cluster.propose(1, b"x").index;
    cluster.deliver(1, 3);
    cluster.deliver(3, 1);
    assert_eq!((cluster.commit(1), cluster.commit(3)), (index, index - 1));
    let (names, last_append) = asks(2, &mut cluster);
    assert_eq!(names, ["ReadIndexReply", "AppendEntries"]);
    assert_eq!(last_append, Some(((index, 1), vec![], index)));
    assert_eq!(asks(3, &mut cluster), (vec!["ReadIndexReply"], None));
}

/// A new leader serves its own pending reads as soon as possible, without waiting for the next
/// retry.
#[test]
fn a_new_leader_serves_its_pending_reads() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    cluster.deliver_all();
    let read = cluster.read(2);
    cluster.wire.clear();
    cluster.elect(2);
    cluster.deliver_all();
    let served = cluster.served(2);
    assert_eq!(served.iter().map(|a| a.id).collect::<Vec<_>>(), [read]);
}

/// Read numbers begin at any value, and never overflow.
#[test]
fn read_numbers_rise_from_any_start() {
    for random in [0, 1, u64::MAX / 2, u64::MAX] {
        let mut cluster = Cluster::of(1);
        cluster.elect(1);
        cluster.with_raft(1, |raft, _| raft.number_reads_from(random));
        let reads: Vec<u64> = (0..5).map(|_| cluster.read(1).0).collect();
        assert!(reads.is_sorted_by(|a, b| *b == *a + 1), "{reads:?}");
        assert_eq!(cluster.served(1).len(), 5);
    }
    // Two runs of a node use different numbers, so a reply to the first matches no read of the
    // second.
    let mut cluster = Cluster::of(1);
    let number = |cluster: &mut Cluster, random| {
        cluster.with_raft(1, |raft, _| raft.number_reads_from(random));
        cluster.read(1).0
    };
    let (one, two) = (number(&mut cluster, 1 << 20), number(&mut cluster, 1 << 40));
    assert!(one.abs_diff(two) > 1 << 20, "{one} and {two}");
}

// ---- Sizes of entries ----

/// Limits rely on the declared size of an entry, so the encoded size must not exceed it.
#[test]
fn no_encoded_size_exceeds_the_declared_size() {
    use biglock::raft::{Member, SessionRequest};
    use biglock::{Entry, codec};
    use std::time::Duration;
    let long = |len: usize| vec![7; len].into();
    let call = |len| SessionRequest::Call {
        session: u64::MAX,
        sequence: u64::MAX,
        seen: u64::MAX,
        command: long(len),
    };
    let patience = Duration::MAX;
    for (request, len) in [
        (call(0), 0),
        (call(1), 1),
        (call(1000), 1000),
        (SessionRequest::Open { patience }, 0),
        (SessionRequest::Close { session: u64::MAX }, 0),
    ] {
        assert_eq!(request.command_len(), len);
        let takes = codec::encode(&request).len();
        let declared = request.size();
        assert!(
            (takes..takes + 48).contains(&declared),
            "{request:?} declares {declared} bytes and takes {takes}"
        );
    }
    let member = |address: usize| Member {
        voter: true,
        address: "x".repeat(address),
    };
    for (many, address) in [(0, 0), (1, 0), (1, 64), (9, 64)] {
        let ids = (0..many).map(|n| NodeId(u64::MAX - n));
        let members: Members = ids.map(|id| (id, member(address))).collect();
        assert_eq!(members.len() as u64, many);
        let takes = codec::encode(&members).len();
        let declared = members.size();
        assert!(
            (takes..=takes + 8 + 24 * 9).contains(&declared),
            "{members} declares {declared} bytes and takes {takes}"
        );
        let entry = Entry {
            term: Term(u64::MAX),
            time: Time::NEVER,
            payload: Payload::Members(members),
        };
        let takes = codec::encode(&entry).len();
        assert!(takes <= entry.size(), "{takes}");
    }
}
