//! Limits, tested at the boundary: the largest allowed value is accepted, and the next one is not.

use std::time::Duration;

use biglock::raft::{
    BadChange, Body, Change, ChangeRefused, Entry, MAX_ADDRESS, MAX_MEMBERS, MAX_REPLY_BYTES,
    Members, Payload, ProposalRefused, Raft, RoleKind, SessionReply, SessionRequest, Sessions,
};
use biglock::{NodeId, Time};
use biglock_doubles::cluster::{
    Cluster, HEARTBEAT, MAX, Server, append, message, settings, stored,
};
use bytes::Bytes;

fn payload(len: usize) -> Payload {
    Payload::Command(vec![0; len].into())
}

/// Unlimited timeouts are unusual but valid: nothing is ever given up.
#[test]
fn unlimited_timeouts_do_not_overflow() {
    let mut cluster = Cluster::with(3, |settings| {
        settings.election_timeout_min = Duration::MAX;
        settings.election_timeout_max = Duration::MAX;
    });
    let read = cluster.with_raft(1, |raft, at| raft.read(at));
    assert!(read.is_ok());
    cluster.pass(MAX * 1000);
    cluster.with_raft(1, Raft::retry);
    let answers = cluster.with_raft(1, |raft, _| raft.take_reads());
    assert_eq!(answers, []);
}

#[test]
fn a_proposal_that_exactly_fills_the_leader_is_accepted() {
    let size = |len| Entry::OVERHEAD + payload(len).size();
    let mut cluster = Cluster::with(3, |settings| settings.max_unapplied = 1000);
    cluster.elect(1);
    cluster.deliver_all();
    let propose = |cluster: &mut Cluster, len| {
        let proposed = cluster.with_raft(1, |raft, at| raft.propose(at, payload(len)));
        proposed.map(|_| ())
    };
    assert_eq!(propose(&mut cluster, 1000 - size(100) - size(0)), Ok(()));
    assert_eq!(propose(&mut cluster, 101), Err(ProposalRefused::Busy));
    assert_eq!(propose(&mut cluster, 100), Ok(()), "just full");
    assert_eq!(propose(&mut cluster, 0), Err(ProposalRefused::Busy));
    // An entry larger than the limit is accepted if nothing else is pending. Otherwise it could
    // never be proposed.
    cluster.deliver_all();
    assert_eq!(propose(&mut cluster, 2000), Ok(()));
}

#[test]
fn a_follower_at_its_limit_accepts_more_entries() {
    let entry = Entry::OVERHEAD + payload(0).size();
    for (room, ends) in [(entry * 2, 3), (entry * 2 - 1, 2)] {
        let mut settings = settings(1, 3);
        settings.max_unapplied = room;
        let mut server = Server::new(settings, Time::ZERO, stored(&[]));
        for body in [append(&[], &[1, 1], 1), append(&[1, 1], &[1], 1)] {
            server.receive(Time::ZERO, message(2, 1, 1, body));
            server.sync();
        }
        assert_eq!(server.raft.log().last().index, ends);
    }
}

/// Entries removed by a new leader no longer count towards a follower's backlog.
#[test]
fn removed_entries_do_not_count_towards_the_limit() {
    let mut cluster = Cluster::with_logs(
        3,
        |settings| settings.max_unapplied = 1000,
        |id| vec![1; if id == 1 { 20 } else { 0 }],
    );
    cluster.inject(1, 2, 2, append(&[], &[2], 0));
    assert_eq!(cluster.log(1), [2]);
    cluster.elect(1);
    for _ in 0..5 {
        cluster.propose(1, b"x");
    }
}

#[test]
fn a_leader_steps_down_at_the_very_end_of_the_timeout() {
    for (after, role) in [
        (MAX - Duration::from_nanos(1), RoleKind::Leader),
        (MAX, RoleKind::Follower),
    ] {
        let mut cluster = Cluster::with(3, |settings| settings.check_quorum = true);
        cluster.elect(1);
        let elected = cluster.now;
        cluster.wire.clear();
        cluster.now = elected + after;
        cluster.with_raft(1, |raft, at| raft.heartbeat(at));
        assert_eq!(cluster.role(1), role);
    }
}

/// A disk is stuck if a single write takes too long, not if many short writes take as long.
#[test]
fn a_disk_that_is_busy_is_not_stuck() {
    let patience = MAX * 3;
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    cluster.deliver_all();
    cluster.stuck = Some(1);
    for _ in 0..5 {
        // Another write is always pending.
        cluster.propose(1, b"x");
        cluster.deliver_all();
        for _ in 0..2 {
            cluster.pass(patience / 3);
            cluster.with_raft(1, |raft, at| raft.heartbeat(at));
        }
        let stays = cluster.role(1) == RoleKind::Leader;
        assert!(stays, "a leader whose disk confirms writes stays");
        cluster.propose(1, b"y");
        cluster.finish_one_write(1);
        cluster.deliver_all();
    }
    // The first heartbeat finds that the followers have needed that long.
    for _ in 0..5 {
        cluster.pass(patience / 3);
        cluster.with_raft(1, |raft, at| raft.heartbeat(at));
    }
    assert_eq!(cluster.role(1), RoleKind::Follower);
}

/// A storage may write a snapshot in one batch, at 10 MB per second or more.
#[test]
fn a_disk_that_writes_a_long_snapshot_is_not_stuck() {
    let mut cluster = Cluster::of(3);
    cluster.elect(1);
    cluster.deliver_all();
    cluster.stuck = Some(1);
    cluster.snapshot(1, 10_000_000);
    cluster.propose(1, b"x");
    cluster.deliver_all();
    // The time that the followers have needed counts twice.
    let needed = Duration::from_millis(1);
    for (passes, role) in [
        (needed, RoleKind::Leader),
        (needed + MAX * 3, RoleKind::Leader),
        (Duration::from_millis(999), RoleKind::Leader),
        (Duration::from_millis(1), RoleKind::Follower),
    ] {
        cluster.pass(passes);
        cluster.with_raft(1, |raft, at| raft.heartbeat(at));
        assert_eq!(cluster.role(1), role);
    }
}

#[test]
fn a_transfer_ends_at_the_very_end_of_the_timeout() {
    for (after, goes_on) in [(MAX - Duration::from_nanos(1), true), (MAX, false)] {
        let mut cluster = Cluster::of(3);
        cluster.elect(1);
        let began = cluster.now;
        let to = NodeId(2);
        let begun = cluster.with_raft(1, |raft, at| raft.transfer(at, to));
        begun.expect("it leads");
        cluster.wire.clear();
        cluster.now = began + after;
        cluster.with_raft(1, |raft, at| raft.heartbeat(at));
        assert_eq!(cluster.raft(1).transferring_to().is_some(), goes_on);
    }
}

#[test]
fn the_number_of_members_and_the_length_of_an_address_are_bounded() {
    let add = |id: u64, length: usize| Change::AddLearner {
        id: NodeId(id),
        address: "x".repeat(length),
    };
    let many = MAX_MEMBERS as u64;
    let members = Members::voting((2..many + 1).map(NodeId));
    assert_eq!(members.len(), MAX_MEMBERS - 1);
    assert_eq!(
        members.with(&add(1, MAX_ADDRESS + 1)),
        Err(BadChange::AddressTooLong)
    );
    let full = members.with(&add(1, MAX_ADDRESS)).expect("there is room");
    assert_eq!(full.with(&add(20, 0)), Err(BadChange::Full));
    let learners: Vec<u64> = full.learners().map(|id| id.0).collect();
    assert_eq!(learners, [1]);
    assert_eq!(
        full.get(NodeId(1)).map(|m| m.address.len()),
        Some(MAX_ADDRESS)
    );
    assert_eq!(full.get(NodeId(20)), None);
    assert_eq!(full.to_string(), "1 (learner), 2, 3, 4, 5, 6, 7, 8, 9");
}

/// A learner may lack a thousand entries, but not more.
#[test]
fn a_learner_that_lacks_a_little_may_vote() {
    for (lacks, may) in [(1000, true), (1001, false)] {
        let mut cluster = Cluster::of(3);
        cluster.elect(1);
        let (id, address) = (NodeId(4), String::new());
        let change = |cluster: &mut Cluster, change: &Change| {
            cluster.with_raft(1, |raft, at| raft.change_members(at, change))
        };
        change(&mut cluster, &Change::AddLearner { id, address }).expect("it leads");
        cluster.deliver_without(&[4]);
        let end = cluster.end(1);
        cluster.inject(1, 4, 1, biglock_doubles::cluster::matched(end));
        for _ in 0..lacks {
            cluster.propose(1, b"");
        }
        let led = cluster.raft(1).learners_led();
        assert_eq!(led.into_iter().collect::<Vec<_>>(), [(id, may)]);
        let promoted = change(&mut cluster, &Change::Promote(id));
        if may {
            assert!(promoted.is_ok(), "{promoted:?}")
        } else {
            let entries = lacks;
            assert_eq!(promoted, Err(ChangeRefused::CatchingUp { entries }));
        }
    }
}

/// The leader stores a limited number of readers for the next round. The others repeat their
/// requests.
#[test]
fn the_readers_stored_by_a_leader_are_limited() {
    let mut cluster = Cluster::with(5, |settings| settings.max_reads = 2);
    cluster.elect(1);
    cluster.deliver_all();
    let before = cluster.sent.len();
    // The first one starts a round. Two of the others are stored.
    for id in [2, 3, 4, 5] {
        cluster.inject(1, id, 1, Body::ReadIndex { read: 1 });
    }
    // A reader that is already stored may update its request.
    cluster.inject(1, 3, 1, Body::ReadIndex { read: 2 });
    cluster.deliver_all();
    let replies = cluster.sent[before..].iter();
    let replies: Vec<(u64, u64)> = replies
        .filter_map(|m| match m.body {
            Body::ReadIndexReply { read, .. } => Some((m.to.0, read)),
            _ => None,
        })
        .collect();
    assert_eq!(replies, [(2, 1), (3, 2), (4, 1)]);
}

// ---- Sessions ----

struct Table {
    sessions: Sessions,
    index: u64,
    time: Time,
}

impl Table {
    fn new() -> Table {
        Table {
            sessions: Sessions::default(),
            index: 0,
            time: Time::ZERO,
        }
    }

    fn handle(&mut self, request: &SessionRequest, reply: usize) -> SessionReply {
        self.index += 1;
        let (index, time) = (self.index, self.time);
        let run = |_: &[u8]| Bytes::from(vec![7; reply]);
        self.sessions.handle(index, time, request, run)
    }

    fn open(&mut self, patience: Duration) -> u64 {
        match self.handle(&SessionRequest::Open { patience }, 0) {
            SessionReply::Opened { session } => session,
            other => panic!("{other:?}"),
        }
    }

    fn call(&mut self, session: u64, sequence: u64, seen: u64, reply: usize) -> SessionReply {
        let command = Bytes::new();
        let request = SessionRequest::Call {
            session,
            sequence,
            seen,
            command,
        };
        self.handle(&request, reply)
    }

    /// Whether the session is still open and the client has confirmed all replies before `seen`.
    fn is_open(&mut self, session: u64, seen: u64) -> bool {
        self.call(session, seen, seen, 0) != SessionReply::Expired
    }
}

const HOUR: Duration = Duration::from_secs(3600);
/// The size of a reply in the table, in addition to its data.
const BESIDE: usize = 16;

#[test]
fn replies_may_exactly_fill_the_session_table() {
    for (more, stays) in [(0, true), (1, false)] {
        let mut table = Table::new();
        let (one, two) = (table.open(HOUR), table.open(HOUR));
        table.time = table.time + HEARTBEAT;
        table.call(one, 1, 1, 1000);
        table.time = table.time + HEARTBEAT;
        let rest = MAX_REPLY_BYTES as usize - 1000 - 2 * BESIDE;
        table.call(two, 1, 1, rest + more);
        assert!(table.is_open(one, 2));
        assert_eq!(table.is_open(two, 2), stays, "the largest one ends");
    }
}

/// Confirmed replies, expired sessions and closed sessions free space.
#[test]
fn dropped_replies_free_their_space() {
    let half = MAX_REPLY_BYTES as usize / 2;
    let mut table = Table::new();
    let one = table.open(HOUR);
    for sequence in 1..10 {
        let reply = table.call(one, sequence, sequence, half);
        assert!(
            matches!(reply, SessionReply::Done(_)),
            "{sequence}: {reply:?}"
        );
    }
    for _ in 0..5 {
        let short = table.open(HEARTBEAT);
        table.call(one, 11, 11, 0);
        table.call(short, 1, 1, half);
        table.time = table.time + HEARTBEAT;
        assert!(table.is_open(short, 2), "its time is not over");
        table.call(short, 3, 2, half);
        table.time = table.time + HEARTBEAT * 2;
        assert!(!table.is_open(short, 3), "it has expired");
        assert!(table.is_open(one, 11));
    }
    for _ in 0..5 {
        let short = table.open(HOUR);
        table.call(short, 1, 1, half);
        let closed = table.handle(&SessionRequest::Close { session: short }, 0);
        assert_eq!(closed, SessionReply::Closed);
        assert!(table.is_open(one, 11));
    }
    assert_eq!(
        (table.sessions.len(), table.sessions.is_empty()),
        (1, false)
    );
    table.handle(&SessionRequest::Close { session: one }, 0);
    assert_eq!((table.sessions.len(), table.sessions.is_empty()), (0, true));
}
