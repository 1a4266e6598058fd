//! The content and the number of each write, and the messages that may be sent before it is
//! durable.

use biglock::raft::{Body, RoleKind, Snapshot, WriteId};
use biglock::{Position, Stored, Term, Time};
use biglock_doubles::cluster::{
    Cluster, Server, append, append_of, last, message, request_vote, request_vote_with, settings,
    stored,
};

fn server(disk: Stored) -> Server {
    Server::new(settings(1, 3), Time::ZERO, disk)
}

/// A follower with three entries of term 1 from node 2, of which `committed` are committed.
fn receives(server: &mut Server, commit: u64) {
    let body = append(&[], &[1, 1, 1], commit);
    server.receive(Time::ZERO, message(2, 1, 1, body));
}

#[test]
fn a_write_is_under_way_until_it_is_durable() {
    let mut server = server(Stored::default());
    receives(&mut server, 0);
    let latest = server.raft.latest_write();
    assert!(latest > WriteId(0));
    assert!(!server.raft.is_writing());
    server.begin_write();
    assert!(server.raft.is_writing());
    assert_eq!(server.raft.durable_write(), WriteId(0));
    server.finish_write();
    assert!(!server.raft.is_writing());
    assert_eq!(server.raft.durable_write(), latest);
}

/// While the disk was busy, entries arrived and a snapshot covered some of them. The next write
/// does not contain those.
#[test]
fn entries_covered_by_the_snapshot_are_not_written() {
    let mut server = server(Stored::default());
    receives(&mut server, 2);
    server.raft.set_applied(2);
    let (last, time, members) = server.raft.snapshot_head(2).expect("it is here");
    server.raft.compact(Snapshot {
        last,
        time,
        members,
        data: vec![7].into(),
    });
    assert_eq!(server.raft.snapshot_write(), server.raft.latest_write());
    let write = server.raft.take_write().expect("there is something");
    assert_eq!(write.id, server.raft.snapshot_write());
    assert_eq!(write.batch.snapshot.map(|taken| taken.last), Some(last));
    let log = write.batch.log.expect("there is one more entry");
    assert_eq!((log.first, log.entries.len()), (3, 1));
}

/// A granted vote changes the persistent state, but does not cancel waiting messages of the same
/// term.
#[test]
fn a_granted_vote_does_not_cancel_a_waiting_refusal() {
    let mut server = server(stored(&[1]));
    server.receive(Time::ZERO, message(2, 1, 2, request_vote()));
    let better = request_vote_with(last(&[1]));
    server.receive(Time::ZERO, message(3, 1, 2, better));
    assert!(server.raft.take_messages().is_empty(), "nothing is durable");
    server.sync();
    let messages = server.raft.take_messages();
    let to: Vec<u64> = messages.iter().map(|message| message.to.0).collect();
    assert_eq!(to, [2, 3]);
}

/// Only messages that wait for the disk are replaced by later ones of the same kind. Messages that
/// can be sent immediately are all sent.
#[test]
fn messages_that_need_no_write_are_all_sent() {
    let mut cluster = Cluster::with(3, |settings| settings.max_payload = 2000);
    cluster.time_out(1);
    cluster.deliver(1, 2);
    // The vote is durable, but later changes are not.
    cluster.stuck = Some(1);
    cluster.deliver(2, 1);
    assert_eq!(cluster.role(1), RoleKind::Leader);
    cluster.deliver(1, 2);
    cluster.deliver(2, 1);
    cluster.wire.clear();
    let command = vec![7; 1000];
    let position = cluster.with_raft(1, |raft, at| {
        let payload = biglock::Payload::Command(command.into());
        let first = raft.push(at, payload.clone());
        assert!(first.is_ok());
        let second = raft.push(at, payload);
        raft.send_entries();
        second.expect("there is room")
    });
    assert_eq!((position.term, position.index), (Term(1), 3));
    let sent = cluster.between(1, 2);
    let firsts: Vec<u64> = sent.iter().map(|sent| append_of(sent).0.0).collect();
    assert_eq!(firsts, [1, 2]);
}

/// A ballot identifies the term of its campaign, and is void in later terms.
#[test]
fn a_ballot_names_its_term() {
    let mut server = server(Stored::default());
    server.campaign(Time::ZERO);
    let ballot = server.ballot.as_ref().expect("it campaigns");
    assert_eq!((ballot.term(), ballot.is_pre_vote()), (Term(1), false));
    let mut settings = settings(1, 3);
    settings.pre_vote = true;
    let mut server = Server::new(settings, Time::ZERO, Stored::default());
    server.campaign(Time::ZERO);
    let ballot = server.ballot.as_ref().expect("it campaigns");
    assert_eq!((ballot.term(), ballot.is_pre_vote()), (Term(0), true));
    let asked: Vec<Body> = server
        .raft
        .take_messages()
        .into_iter()
        .map(|m| m.body)
        .collect();
    assert!(
        !asked.is_empty()
            && asked
                .iter()
                .all(|body| matches!(body, Body::PreVote { .. }))
    );
}

#[test]
fn before_returns_the_state_left_by_the_previous_section() {
    let mut server = server(Stored::default());
    receives(&mut server, 2);
    server.sync();
    server.raft.set_applied(1);
    let before = server.raft.before();
    assert_eq!(before.hard_state.term, Term(1));
    assert_eq!((before.commit, before.applied), (2, 1));
    assert_eq!(
        server.raft.log().last(),
        Position {
            index: 3,
            term: Term(1)
        }
    );
}
